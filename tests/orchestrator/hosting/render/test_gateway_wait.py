"""The init container by which a gateway in Kubernetes waits for the upgrade of the nodes."""

from contextlib import ExitStack, closing

import pytest
import yaml

from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.render.gateway_wait import (
    FIRST_ANSWER_SECONDS,
    REQUEST_SECONDS,
    RESTART_SECONDS,
    UNSERVED_CHECKS,
)
from orchestrator.hosting.render.kubernetes import render_kubernetes
from raftcache import __version__
from raftcache.common.build import running_build
from tests.released.releases import PREVIOUS_RELEASE, check_out
from tests.support.fake_node import FakeNode
from tests.support.paths import ROOT
from tests.support.standalone_nodes import own_network
from tests.support.waiting import BOUND_S, wait_until

from .loopback import GatewayService, start_init_container

pytestmark = pytest.mark.processes

OWN = running_build()
EARLIER, LATER = "0.2.10+00000000", "10.0.0+00000000"
OTHER_BUILD = f"{__version__}+00000000"
DEAD = None


class Pod:
    """The rendered init container with shorter timeouts, and a node for each of ``builds``."""

    def __init__(self, stack, folder, builds, *, restart_seconds=RESTART_SECONDS, source=ROOT):
        network = own_network()
        hosts = [f"{network}.{place + 1}" for place in range(len(builds))]
        self.statuses = [
            {"node": f"demo-{place}", "build": build, "caught_up": True, "uptime_ms": 5_000}
            for place, build in enumerate(builds)
        ]
        self._nodes = [
            stack.enter_context(FakeNode(_reporting(status), f"tcp://{host}:7400"))
            for host, status in zip(hosts, self.statuses, strict=True)
            if status["build"] is not DEAD
        ]
        rendered = render_kubernetes(parse_spec(b"gateway: {redis: auto}").spec)["raftcache.yaml"]
        *_, deployment = yaml.safe_load_all(rendered)
        [container] = deployment["spec"]["template"]["spec"]["initContainers"]
        container["args"][-1] = ""  # These nodes need no credential.
        container["command"][-1] = (
            container["command"][-1]
            .replace(f"timeout={REQUEST_SECONDS}", "timeout=1")
            .replace(f"+ {FIRST_ANSWER_SECONDS}\n", "+ 3\n")
            .replace(f"+ {RESTART_SECONDS}\n", f"+ {restart_seconds}\n")
            .replace("time.sleep(2)", "time.sleep(0.05)")
        )
        self._log = folder / "init.log"
        self.readyz = 200
        """What the other gateways answer."""
        gateways = stack.enter_context(closing(GatewayService(folder, lambda: self.readyz)))
        self.process = start_init_container(
            container, hosts, gateways, folder, self._log, source=source
        )
        stack.callback(self.process.wait)
        stack.callback(self.process.kill)

    def wait_until_it_names(self, nodes):
        wait_until(lambda: f": {nodes}\n" in self._log.read_text(), "the pod waits")

    def keeps_waiting(self):
        """Return whether the container still runs after it has asked the first node again."""
        requests = self._nodes[0].requests
        wanted = len(requests) + UNSERVED_CHECKS + 1
        wait_until(lambda: len(requests) >= wanted or self.process.poll() is not None, "it asks")
        return self.process.poll() is None

    def starts(self):
        return self.process.wait(BOUND_S) == 0


def _reporting(status):
    return lambda _node, _request: None if status["build"] is DEAD else dict(status)


@pytest.fixture
def pod_beside(tmp_path):
    with ExitStack() as stack:
        yield lambda *builds, **options: Pod(stack, tmp_path, builds, **options)


@pytest.mark.parametrize("builds", [(OWN, OWN), (OWN, LATER), (OWN, DEAD), (DEAD, DEAD)])
def test_a_gateway_starts_if_no_node_that_answers_is_outdated(pod_beside, builds):
    assert pod_beside(*builds).starts()


@pytest.mark.parametrize("outdated", [EARLIER, OTHER_BUILD])
def test_a_gateway_waits_until_the_last_node_has_restarted_and_caught_up(pod_beside, outdated):
    pod = pod_beside(OWN, outdated)
    pod.wait_until_it_names("demo-1")

    for change in ({"build": DEAD}, {"build": OWN, "caught_up": False}):
        pod.statuses[1].update(change)
        assert pod.keeps_waiting()

    pod.statuses[1]["caught_up"] = True
    assert pod.starts()


@pytest.mark.parametrize("readyz", [DEAD, 503])
@pytest.mark.parametrize("outdated", [EARLIER, OTHER_BUILD])
def test_a_gateway_starts_when_no_other_gateway_serves(pod_beside, outdated, readyz):
    pod = pod_beside(OWN, outdated)
    pod.wait_until_it_names("demo-1")

    pod.readyz = readyz

    assert pod.starts()


def test_without_a_leader_a_gateway_waits_as_long_as_another_gateway_answers(pod_beside):
    pod = pod_beside(EARLIER)
    pod.statuses[0]["leader"] = None
    pod.readyz = 503
    assert pod.keeps_waiting()

    pod.readyz = DEAD

    assert pod.starts()


def test_of_two_builds_of_a_release_only_the_build_that_arrived_later_waits(pod_beside):
    pod = pod_beside(OWN, OTHER_BUILD)
    pod.statuses[0]["uptime_ms"] = 4_000
    assert pod.keeps_waiting()

    pod.statuses[1]["uptime_ms"] = 3_000

    assert pod.starts()


def test_an_upgraded_node_is_awaited_as_long_as_it_applies_its_log(pod_beside):
    pod = pod_beside(OWN, EARLIER, restart_seconds=3)
    pod.wait_until_it_names("demo-1")

    for applied in range(21):  # Together, the pauses between these requests exceed the limit.
        pod.statuses[1].update(build=OWN, caught_up=False, applied=applied)
        assert pod.keeps_waiting()

    assert pod.starts()


def test_an_outdated_node_that_dies_is_not_awaited_for_ever(pod_beside):
    pod = pod_beside(OWN, EARLIER, restart_seconds=2)
    pod.wait_until_it_names("demo-1")

    pod.statuses[1]["build"] = DEAD

    assert pod.starts()


def test_the_image_of_the_previous_release_waits_too(pod_beside, tmp_path):
    check_out(PREVIOUS_RELEASE, tmp_path)

    pod = pod_beside(EARLIER, source=tmp_path)

    pod.wait_until_it_names("demo-0")
    pod.statuses[0]["build"] = LATER
    assert pod.starts()
