"""A temporary cluster avoids the ports that other programs take."""

import socket
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from orchestrator.errors import OrchestratorError, PortInUse
from orchestrator.hosting.config.spec import PORT_BAND, REDIS_OFFSET
from orchestrator.hosting.lifecycle import start
from orchestrator.hosting.processes.ports import is_used_by_others
from orchestrator.hosting.supervision import gateway
from orchestrator.hosting.temporary import ATTEMPTS, TemporaryCluster
from raftcache import Client

pytestmark = pytest.mark.processes


@pytest.fixture
def take():
    """Listens on a port until the end of the test."""
    with ExitStack() as stack:
        yield lambda port: stack.enter_context(socket.create_server(("127.0.0.1", port)))


def first_port(site):
    return int(site.endpoints["n1"].rpartition(":")[2])


def before_each_call(monkeypatch, name, action):
    original = getattr(start, name)

    def patched(*arguments, **options):
        action()
        return original(*arguments, **options)

    monkeypatch.setattr(start, name, patched)


@pytest.mark.parametrize(
    ("step", "offset", "nodes"),
    [
        ("observe_cluster", 0, 1),
        ("launch_nodes", 0, 1),
        ("launch_nodes", PORT_BAND, 3),
        ("launch_nodes", 2 * PORT_BAND, 1),
        ("_apply_gateway", REDIS_OFFSET - 1, 1),
    ],
)
def test_a_start_moves_to_other_ports(monkeypatch, take, step, offset, nodes):
    with TemporaryCluster(nodes, shape="gateway: {redis: auto}\n", signals=False) as site:
        first = first_port(site)
        before_each_call(
            monkeypatch, step, lambda: first_port(site) == first and take(first + offset)
        )

        site.up()

        assert first_port(site) != first
        with Client(site.environment["RAFTCACHE_ENDPOINTS"], timeout=30) as client:
            assert client.incr("count") == 1
    assert not site.folder.exists()


def test_a_start_gives_up_if_every_port_is_taken(monkeypatch, take):
    taken = []
    with TemporaryCluster(1, signals=False) as site:
        before_each_call(
            monkeypatch, "observe_cluster", lambda: taken.append(take(first_port(site)))
        )

        with pytest.raises(PortInUse):
            site.up()

    assert len(taken) == ATTEMPTS


def test_a_cluster_with_data_does_not_move_and_ends_beside_the_other_program(take):
    with TemporaryCluster(1, signals=False) as site:
        site.up()
        port = first_port(site)
        assert not is_used_by_others(port, site.cluster.paths.run)
        site.cluster.kill("n1")
        take(port)

        with pytest.raises(PortInUse):
            site.up()

        assert first_port(site) == port
    assert not site.folder.exists()


def test_a_gateway_that_starts_later_avoids_a_taken_port(take):
    with TemporaryCluster(1, signals=False) as site:
        site.up()
        usual = site.cluster.state.base_port + REDIS_OFFSET
        take(usual)

        url = site.serve_redis()

        assert url == site.serve_redis() != f"redis://127.0.0.1:{usual}"


@pytest.mark.parametrize(("supervisor_state", "exit_code"), [("FATAL", 75), ("EXITED", 78)])
def test_a_gateway_that_ends_at_its_start_has_the_released_exit_code_and_is_retried(
    monkeypatch, supervisor_state, exit_code
):
    ended = SimpleNamespace(url="", state="crashed", supervisor=supervisor_state)
    monkeypatch.setattr(gateway, "read_status", lambda *_: ended)
    monkeypatch.setattr(gateway.Supervisor, "last_exit", lambda *_: 78)
    ports = []

    def up(**_):
        ports.append(first_port(site))
        gateway.await_ready(site.cluster.paths, None)

    with TemporaryCluster(1, signals=False) as site:
        monkeypatch.setattr(site.cluster, "up", up)

        with pytest.raises(OrchestratorError) as failure:
            site.up()

    assert (failure.value.exit_code, len(ports)) == (exit_code, ATTEMPTS)
