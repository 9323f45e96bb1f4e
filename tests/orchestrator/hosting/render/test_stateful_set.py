"""Scaling, updates and recovery as in the manual, with real controllers and nodes."""

import json
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.credentials import CredentialFolder
from orchestrator.hosting.render.commands import DEFAULT_CONTAINERS, Containers
from orchestrator.hosting.render.kubernetes import render_kubernetes
from raftcache.client import Client
from tests.released.releases import PREVIOUS_RELEASE, check_out
from tests.support.pages import files
from tests.support.paths import ROOT
from tests.support.shell import run_here
from tests.support.waiting import wait_until

from .control_plane import ControlPlane, skip_unless_installed
from .kubelet import GATEWAY, PODS_MAX, POLL_S, Kubelet, image_of, is_ready
from .recovery import RECOVERY_PAGE, Observer, steps

pytestmark = pytest.mark.processes

PATIENT = "raft: {heartbeat: 100ms, election_timeout: 1s-2s}\n"
CHANGED = "cache: {eviction: allkeys-lru}"
GATEWAYS = "gateway: {redis: auto}\n"
PREVIOUS = "raftcache:previous"
NEXT = "raftcache:next"
MANUAL = ROOT / "docs/operate/containers.md"
THREE = {"demo-0", "demo-1", "demo-2"}
STORAGE = re.compile(r"storage: \d+Gi")


def rendered(text="", image=DEFAULT_CONTAINERS.image):
    spec = parse_spec((PATIENT + text).encode()).spec
    return render_kubernetes(spec, Containers(image))["raftcache.yaml"]


def soon(condition, what):
    """Wait without keeping the API server busy."""
    return wait_until(condition, what, seconds=180, pause_s=POLL_S)


class Deployment:
    """The cluster ``demo`` in a namespace of its own."""

    def __init__(self, control_plane, folder, stack):
        self._control_plane, self._folder, self._stack = control_plane, folder, stack
        self._namespace = folder.name.replace("_", "-")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        metadata = {"name": self._namespace, "labels": labels}
        control_plane.request("POST", "/api/v1/namespaces", {"metadata": metadata})
        CredentialFolder.create(folder / "keys", [f"demo-{place}" for place in range(PODS_MAX)])
        run_here("credentials", "add", str(folder / "keys"), "gateway", "--role", "write")
        self._key = str(folder / "keys/client-admin.json")
        self.kubelet = stack.enter_context(closing(Kubelet(control_plane, self._namespace, folder)))

    def kubectl(self, *arguments, text=None):
        return subprocess.run(
            ["kubectl", f"--namespace={self._namespace}", *arguments],
            env=self._control_plane.environment,
            input=text,
            capture_output=True,
            text=True,
            check=False,
        )

    def apply(self, text):
        """Apply a file, and wait until the controllers have acted on it."""
        done = self.kubectl("apply", "-f", "-", text=text)
        assert done.returncode == 0, done.stderr

        def is_observed():
            return all(
                found["status"].get("observedGeneration") == found["metadata"]["generation"]
                for found in map(self.workload, ("statefulset", "deployment"))
                if found
            )

        soon(is_observed, "the controllers have seen the change")

    def workload(self, kind):
        """Return the StatefulSet of the nodes, or the Deployment of the gateways if it exists."""
        path = f"/apis/apps/v1/namespaces/{self._namespace}/{kind}s"
        return next(iter(self._control_plane.request("GET", path)["items"]), None)

    def endpoints(self, service):
        """Return the pods of a Service, each with whether it gets new connections."""
        path = f"/apis/discovery.k8s.io/v1/namespaces/{self._namespace}/endpointslices"
        path += f"?labelSelector=kubernetes.io/service-name={service}"
        return {
            endpoint["targetRef"]["name"]: endpoint["conditions"]["ready"]
            for part in self._control_plane.request("GET", path)["items"]
            for endpoint in part["endpoints"] or ()
        }

    def routed_to(self, service):
        return {name for name, is_used in self.endpoints(service).items() if is_used}

    def wait_for(self, count, down=()):
        """Wait until there are this many pods, and all but ``down`` are ready."""
        wanted = {f"demo-{place}": f"demo-{place}" not in down for place in range(count)}
        soon(
            lambda: {name: is_ready(pod) for name, pod in self.kubelet.pods().items()} == wanted,
            f"the readiness of the pods is {wanted}",
        )

    def take_down(self, name, count):
        self.kubelet.down.add(name)
        self.wait_for(count, down=[name])

    def lasting_pods(self, program="raftcache"):
        """Return the id of each pod that is not being deleted."""
        found = [pod["metadata"] for pod in self.kubelet.pods(program).values()]
        return {each["name"]: each["uid"] for each in found if "deletionTimestamp" not in each}

    def update_pods(self):
        """Start the script; return its process, and a function that reads what it has printed."""
        output = self._folder / "printed"
        with output.open("wb") as file:
            process = subprocess.Popen(
                [ROOT / "docs/deployment/update-pods.sh", "demo", "-n", self._namespace],
                env=self._control_plane.environment,
                stdout=file,
                stderr=file,
            )
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process, output.read_text

    def update(self):
        """Run the script to its end, and return what it has printed."""
        script, printed = self.update_pods()
        assert script.wait(180) == 0, printed()
        return printed()

    def type(self, line):
        """Run a line of the manual. What it runs in a pod gets the folder of that pod's volume."""
        volumes = self._folder / "volumes"
        volumes.mkdir(exist_ok=True)
        for name in THREE - {path.name for path in volumes.iterdir()}:
            (volumes / name).symlink_to(self.kubelet.volume(name))
        if found := re.search(r"kubectl exec (?:-i )?(\S+) -- ", line):
            line = line.replace(found[0], "").replace("/data", f"volumes/{found[1]}")
        line = line.replace("kubectl", f"kubectl -n {self._namespace}")
        line = re.sub(r"docs/.*", lambda found: f"{ROOT}/{found[0]} -n {self._namespace}", line)
        environment = self._control_plane.environment
        subprocess.run(["sh", "-ec", line], cwd=self._folder, env=environment, check=True)

    def restart_containers(self):
        """Kill the nodes of all pods, which start again with the same specification."""
        self.kubelet.restarts |= self.lasting_pods().keys()
        soon(lambda: not self.kubelet.restarts & self.lasting_pods().keys(), "they have restarted")

    def remove(self, *names):
        places = ",".join(self.kubelet.endpoints[:3])
        return run_here("remove", *names, "--endpoints", places, "--key", self._key)

    def client(self):
        return Client(self.kubelet.endpoints, key=self._key, timeout=60)

    def voters(self):
        with self.client() as client:
            return {member.id for member in client.members() if member.role == "voter"}

    def count_write(self):
        """Return how many of these writes there have been, which needs a majority."""
        with self.client() as client:
            return client.incr("writes")


@pytest.fixture(scope="module")
def control_plane(tmp_path_factory):
    skip_unless_installed()
    with closing(ControlPlane(tmp_path_factory.mktemp("control-plane"))) as made:
        made.start()
        yield made


@pytest.fixture
def demo(control_plane, tmp_path_factory):
    with ExitStack() as stack:
        yield Deployment(control_plane, tmp_path_factory.mktemp("pods"), stack)


def test_scaling_by_several_pods_keeps_the_majority_also_while_one_is_down(demo):
    demo.apply(rendered("nodes: 1"))
    demo.wait_for(1)
    assert demo.count_write() == 1

    demo.apply(rendered("nodes: 3"))
    demo.wait_for(3)
    soon(lambda: demo.voters() == THREE, "the new nodes vote")
    demo.take_down("demo-1", 3)
    first = demo.lasting_pods()
    demo.apply(rendered("nodes: 5"))
    demo.wait_for(5, down=["demo-1"])
    assert demo.count_write() == 2

    soon(lambda: demo.remove("demo-3", "demo-4")[0] == 0 or demo.voters() == THREE, "two leave")
    demo.apply(rendered("nodes: 3"))
    demo.wait_for(3, down=["demo-1"])

    assert demo.lasting_pods() == first
    assert demo.voters() == THREE
    assert demo.count_write() == 3


def test_an_update_waits_for_a_pod_that_is_down(demo):
    new = rendered(CHANGED)
    demo.apply(rendered())
    demo.wait_for(3)
    assert demo.count_write() == 1
    demo.take_down("demo-0", 3)
    first = demo.lasting_pods()

    demo.apply(new)
    assert demo.lasting_pods() == first
    script, printed = demo.update_pods()
    soon(lambda: demo.lasting_pods().get("demo-0") not in {None, first["demo-0"]}, "it is new")
    soon(lambda: printed().endswith("not ready: demo-0\n"), "the script waits")
    assert demo.kubelet.stops == []
    assert demo.count_write() == 2
    demo.kubelet.down.clear()

    assert script.wait(180) == 0, printed()
    assert sorted(demo.kubelet.stops) == [(name, THREE - {name}) for name in ("demo-1", "demo-2")]
    for pod in demo.kubelet.pods().values():
        assert "--cache-eviction=allkeys-lru" in pod["spec"]["containers"][0]["args"]
    assert demo.count_write() == 3


def test_a_broken_image_with_larger_volumes_stops_one_pod_and_can_be_undone(demo):
    demo.apply(rendered())
    demo.wait_for(3)
    first = demo.lasting_pods()
    larger = STORAGE.sub("storage: 99Gi", rendered())
    broken = larger.replace("image: raftcache", "image: broken")
    assert "Forbidden" in demo.kubectl("apply", "-f", "-", text=broken).stderr

    assert demo.kubectl("delete", "statefulset", "demo", "--cascade=orphan").returncode == 0
    demo.apply(broken)
    assert demo.lasting_pods() == first
    script, printed = demo.update_pods()
    soon(lambda: demo.lasting_pods().get("demo-2") not in {None, first["demo-2"]}, "it is new")
    soon(lambda: printed().endswith("not ready: demo-2\n"), "the script waits")
    assert demo.count_write() == 1

    demo.apply(larger)
    assert script.wait(180) == 0, printed()
    assert demo.kubelet.stops == [("demo-2", {"demo-0", "demo-1"})]


def test_the_pod_of_a_client_mounts_its_key_with_a_mode_that_clients_accept(control_plane):
    done = subprocess.run(
        ["kubectl", "create", "--dry-run=server", "--output=json", "-f", "-"],
        env=control_plane.environment,
        input=dict(files(MANUAL))["admin.yaml"],
        capture_output=True,
        text=True,
        check=True,
    )
    pod = json.loads(done.stdout)["spec"]

    assert [volume["secret"]["defaultMode"] for volume in pod["volumes"]] == [0o440]
    assert "fsGroup" in pod["securityContext"]
    assert "cpu" in pod["containers"][0]["resources"]["requests"]


def rendered_by_release(release, text, folder):
    check_out(release, folder)
    (folder / "cluster.yaml").write_text(PATIENT + text)
    command = [sys.executable, "-m", "orchestrator.cli", "render", "kubernetes"]
    command += ["--image", PREVIOUS]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout


def test_gateways_start_with_the_first_apply_and_survive_scaling_in_both_directions(demo):
    demo.apply(rendered(f"{GATEWAYS}nodes: 1"))
    done = demo.kubectl("rollout", "status", "deployment/demo-gateway", "--timeout=3m")
    assert done.returncode == 0, done.stderr
    assert "1 pods and 2 gateways are up to date" in demo.update()
    gateways = demo.lasting_pods(GATEWAY)

    demo.apply(rendered(f"{GATEWAYS}nodes: 3"))
    demo.wait_for(3)
    demo.update()
    soon(lambda: demo.remove("demo-1", "demo-2")[0] == 0 or len(demo.voters()) == 1, "two leave")
    demo.apply(rendered(f"{GATEWAYS}nodes: 1"))
    demo.wait_for(1)
    demo.update()

    assert demo.lasting_pods(GATEWAY) == gateways
    assert len(demo.kubelet.gateway_starts) == 2


def test_an_upgrade_of_a_released_file_replaces_the_gateways_last(demo, tmp_path):
    released = rendered_by_release(PREVIOUS_RELEASE, GATEWAYS, tmp_path)
    demo.kubelet.sources[PREVIOUS] = tmp_path
    demo.apply(released)
    demo.wait_for(3)
    soon(lambda: len(demo.routed_to("demo-gateway")) == 2, "the gateways are ready")
    first = demo.lasting_pods() | demo.lasting_pods(GATEWAY)

    demo.apply(rendered(GATEWAYS, NEXT))
    [new] = soon(lambda: demo.lasting_pods(GATEWAY).keys() - first.keys(), "a pod is added")
    log = demo.kubelet.init_log(new)
    soon(lambda: log.exists() and "demo-0, demo-1, demo-2" in log.read_text(), "the pod waits")
    assert first.items() < (demo.lasting_pods() | demo.lasting_pods(GATEWAY)).items()
    assert new not in demo.routed_to("demo-jobs")
    lost = min(demo.routed_to("demo-jobs"))
    assert demo.kubectl("delete", "pod", lost).returncode == 0
    soon(lambda: len(demo.kubelet.gateway_starts) == 3, "the lost gateway is replaced")
    demo.update()

    *before, (one, nodes), (other, _) = demo.kubelet.gateway_starts
    assert [image for image, _ in before] == 3 * [PREVIOUS]
    assert {one, other, *nodes} == {NEXT}
    assert len(nodes) >= 2  # The last node reports its readiness a moment after it has caught up.
    assert [image_of(pod) for pod in demo.kubelet.pods(GATEWAY).values()] == [NEXT, NEXT]
    jobs = demo.kubectl("get", "service/demo-jobs", "-o", "json").stdout
    assert "publishNotReady" not in jobs
    assert '"sessionAffinity": "ClientIP"' in jobs


def test_a_gateway_that_can_not_start_gets_no_connections_and_replaces_no_gateway(demo):
    good = rendered(f"{GATEWAYS}nodes: 1")
    demo.apply(good)
    demo.update()
    gateways = demo.lasting_pods(GATEWAY)

    nodes, title, rest = good.partition("kind: Deployment")
    demo.apply(nodes + title + rest.replace("image: raftcache", "image: broken"))
    script, printed = demo.update_pods()
    soon(lambda: len(demo.endpoints("demo-jobs")) == 3, "the new pod has an address")
    soon(lambda: "waiting for new gateways" in printed(), "the script waits")
    assert demo.routed_to("demo-jobs") == demo.routed_to("demo-gateway") == gateways.keys()
    script.terminate()

    demo.apply(good)
    demo.update()
    assert demo.lasting_pods(GATEWAY) == gateways

    [restart] = re.findall(r"`(kubectl rollout restart deployment[^`]*)`", MANUAL.read_text())
    demo.type(restart)
    demo.update()
    assert not demo.lasting_pods(GATEWAY).keys() & gateways.keys()


class Recovery:
    """A cluster that needs a recovery from this source, and the manual's lines for that."""

    def __init__(self, demo, source):
        marking, copying, restoring, cleaning = steps("Recover in Kubernetes")
        self.restoring = [*(copying if source == "backup" else marking), *restoring]
        self.cleaning = cleaning
        self._demo = demo
        folder = demo.kubelet.volume("demo-0").parent
        page = dict(files(RECOVERY_PAGE))
        (folder / "restore.yaml").write_text(page["restore.yaml"])
        self.observer = Observer(demo.kubelet.endpoints[:3], folder)
        demo.apply(rendered())
        demo.wait_for(3)
        self.observer.fill()
        if source == "backup":
            self.observer.save_and_spoil(folder / "backup.snapshot")
        else:
            self._lose_two_volumes()

    def follow(self, lines):
        """Type each line, restart the containers, and repeat the line, as after an interruption."""
        for line in lines:
            self._demo.type(line)
            self._demo.restart_containers()
            self.observer.wait_until_settled(lambda: len(self._demo.kubelet.pods()))
            self._demo.type(line)

    def _lose_two_volumes(self):
        kubelet = self._demo.kubelet
        kubelet.down |= {"demo-0", "demo-1"}
        self._demo.wait_for(3, down=THREE)
        for name in kubelet.down:
            shutil.rmtree(kubelet.volume(name) / "node")
        kubelet.down.clear()


@pytest.fixture(params=["last volume", "backup"])
def recovery(request, demo):
    return Recovery(demo, request.param)


def test_a_recovery_survives_a_restart_of_the_containers_after_each_step(recovery):
    recovery.follow(recovery.restoring)

    recovery.observer.check_recovered()


def test_recovered_data_survives_a_restart_after_each_step_of_the_cleanup(demo, recovery):
    for line in recovery.restoring:
        demo.type(line)
    recovery.observer.check_recovered()

    recovery.follow(recovery.cleaning)

    recovery.observer.check_recovered()
    assert {path.name for name in THREE for path in demo.kubelet.volume(name).iterdir()} == {"node"}


def test_going_back_keeps_the_data_and_replaces_the_nodes_and_the_gateways(demo, tmp_path):
    released = rendered_by_release(PREVIOUS_RELEASE, GATEWAYS, tmp_path)
    demo.kubelet.sources[PREVIOUS] = tmp_path
    demo.apply(rendered(GATEWAYS, NEXT))
    demo.wait_for(3)
    assert demo.count_write() == 1

    demo.apply(released)
    demo.update()

    pods = demo.kubelet.pods() | demo.kubelet.pods(GATEWAY)
    assert [image_of(pod) for pod in pods.values()] == 5 * [PREVIOUS]
    assert demo.count_write() == 2


def test_the_pods_of_an_older_release_are_all_replaced_at_once(demo, tmp_path):
    demo.kubelet.sources[PREVIOUS] = tmp_path
    demo.apply(rendered_by_release("1.0.0", "", tmp_path))
    demo.wait_for(3)
    assert demo.count_write() == 1
    (demo.kubelet.volume("demo-0").parent / "raftcache.yaml").write_text(rendered(image=NEXT))
    [[*stopping, starting]] = steps("From an older release", ROOT / "docs/operate/upgrade.md")

    for line in stopping:
        demo.type(line)
    assert demo.kubelet.pods() == {}
    demo.type(starting)

    demo.wait_for(3)
    assert [image_of(pod) for pod in demo.kubelet.pods().values()] == 3 * [NEXT]
    assert demo.count_write() == 2
