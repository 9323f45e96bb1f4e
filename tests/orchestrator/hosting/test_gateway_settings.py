"""What the orchestrator writes for a gateway: its settings, its nodes, and the token."""

import socket
import threading

import msgspec
import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.spec import GATEWAY, Spec
from orchestrator.hosting.config.table import SETTINGS
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import ClusterState, new_state
from orchestrator.hosting.lifecycle.planning import observation
from orchestrator.hosting.lifecycle.planning.inputs import Observed
from orchestrator.hosting.supervision import gateway
from raftcache.gateway.settings import Report, Settings, SettingsError, read_settings
from tests.support.skips import needs_linux

SPEC = Spec(gateway_host="127.0.0.1", gateway_port=7480)


def state_of(spec: Spec, nodes: int = 3) -> ClusterState:
    state = new_state(spec, nodes, 7400)
    gateway.set_addresses(state, spec)
    return state


def written(paths: Paths) -> Settings:
    return read_settings(str(paths.settings(GATEWAY)))


def test_other_databases_for_jobs_are_written_but_need_no_reload(paths: Paths) -> None:
    before = gateway.write_settings(paths, state_of(SPEC), SPEC)
    spec = msgspec.structs.replace(SPEC, never_evict=("redis/15/",))

    assert not gateway.write_settings(paths, state_of(spec), spec).differs_from(before)
    assert written(paths).never_evict == ["redis/15/"]


def other_value(value):
    """Return another value of the same type."""
    others = {"refuse": "split", "return": "drop", "token": "off"}
    if isinstance(value, bool):
        return not value
    if isinstance(value, str):
        return others.get(value, "127.0.0.2")
    return ("other",) if isinstance(value, tuple | list) else value + 1


@pytest.mark.parametrize("name", SETTINGS)
def test_only_a_new_redis_address_or_new_access_restarts_a_gateway_with_tls(
    paths: Paths, name: str
) -> None:
    spec = msgspec.structs.replace(
        SPEC, redis_host="127.0.0.1", redis_port=7479, gateway_certificate="a", gateway_key="b"
    )
    changes = {field: other_value(getattr(spec, field)) for field in SETTINGS[name].fields}
    changed = msgspec.structs.replace(spec, **changes)
    before = gateway.write_settings(paths, state_of(spec), spec)

    wanted = gateway.write_settings(paths, state_of(changed), changed)

    assert before.needs_restart_for(wanted) == (
        name in {"gateway.redis", "gateway.plaintext", "users"}
    )
    assert before.needs_restart_for(msgspec.structs.replace(wanted, tls=None))


def test_refused_settings_are_replaced_by_the_settings_in_force(paths: Paths, monkeypatch) -> None:
    before = gateway.write_settings(paths, state_of(SPEC), SPEC)
    spec = msgspec.structs.replace(SPEC, gateway_port=7481)
    state = state_of(spec)
    wanted = gateway.write_settings(paths, state, spec)
    modified_ns = paths.settings(GATEWAY).stat().st_mtime_ns
    report = Report(1, "", before, refused_ns=modified_ns, refusal="it is in use")
    monkeypatch.setattr(gateway, "_read_report", lambda *_: report)

    with pytest.raises(BadConfiguration, match="previous settings: it is in use"):
        gateway._await_reload(paths, state, wanted)

    assert (written(paths), state.gateway) == (before, "127.0.0.1:7480")


def test_written_settings_are_readable_by_the_gateway(paths: Paths) -> None:
    state = state_of(SPEC)
    gateway.write_settings(paths, state, SPEC)

    settings = written(paths)

    assert (settings.host, settings.port, settings.timeout_ms) == ("127.0.0.1", 7480, 5_000)
    assert [node.client for node in settings.nodes] == [node.client for node in state.nodes]
    assert settings.node_routes.access == "token"
    # It works in the run folder, which may have been renamed with the project.
    assert (paths.run / settings.node_routes.token_file).resolve() == paths.token.resolve()


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (b'"format": 1', b'"format": 0'),
        (b'"format": 1', b'"format": 2'),
        (b'"port": 7480', b'"port": "7480"'),
        (b'"port"', b'"prot"'),
        (b"}", b""),
    ],
)
def test_settings_of_another_form_are_refused_with_their_file(
    paths: Paths, before: bytes, after: bytes
) -> None:
    gateway.write_settings(paths, state_of(SPEC), SPEC)
    path = paths.settings(GATEWAY)
    path.write_bytes(path.read_bytes().replace(before, after))

    with pytest.raises(SettingsError, match=r"gateway\.json"):
        read_settings(str(path))


def test_settings_without_nodes_are_refused(paths: Paths) -> None:
    gateway.write_settings(paths, state_of(SPEC, nodes=0), SPEC)

    with pytest.raises(SettingsError, match="`nodes` is empty"):
        read_settings(str(paths.settings(GATEWAY)))


@pytest.mark.parametrize(("clients", "connections"), [(1, 1), (1_999, 1_999), (2_001, 2_000)])
def test_a_gateway_takes_no_more_connections_than_a_node_clients(
    paths: Paths, clients: int, connections: int
) -> None:
    spec = Spec(gateway_host="127.0.0.1", clients=clients)
    gateway.write_settings(paths, state_of(spec), spec)

    assert (written(paths).connections, written(paths).http_connections) == (clients, connections)


def test_requests_wait_longer_where_elections_take_longer(paths: Paths) -> None:
    state = state_of(SPEC)
    state.slowness = 3.0
    gateway.write_settings(paths, state, SPEC)

    assert written(paths).timeout_ms == 15_000


def test_write_nodes_replaces_only_the_node_list(paths: Paths) -> None:
    gateway.write_nodes(paths, state_of(SPEC))
    assert not paths.settings(GATEWAY).exists(), "without a gateway no file is written"
    spec = Spec(gateway_host="127.0.0.1", value_bytes=17)
    gateway.write_settings(paths, state_of(spec), spec)

    for nodes in (5, 1, 3):
        state = state_of(spec, nodes)
        gateway.write_nodes(paths, state)
        assert [node.id for node in written(paths).nodes] == [node.name for node in state.nodes]
        assert written(paths).value_bytes == 17


# The token


def test_the_token_is_made_once_and_again_when_it_was_deleted(paths: Paths) -> None:
    first = gateway.load_token(paths)
    assert gateway.load_token(paths) == first
    assert paths.token.stat().st_mode & 0o777 == 0o600

    paths.token.unlink()
    second = gateway.load_token(paths)

    assert second != first
    assert gateway.load_token(paths) == second


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o601])
def test_a_token_that_others_can_touch_is_refused(paths: Paths, mode: int) -> None:
    gateway.load_token(paths)
    paths.token.chmod(mode)

    with pytest.raises(BadConfiguration, match="must belong to you"):
        gateway.load_token(paths)


def test_an_empty_token_and_a_link_are_refused(paths: Paths) -> None:
    gateway.load_token(paths)
    paths.token.write_text("\n")
    with pytest.raises(BadConfiguration):
        gateway.load_token(paths)

    paths.token.rename(paths.state / "elsewhere")
    paths.token.symlink_to(paths.state / "elsewhere")
    with pytest.raises(BadConfiguration):
        gateway.load_token(paths)


# The health check


@pytest.mark.parametrize(
    ("reply", "works"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", True),
        (b"HTTP/1.1 503 Service Unavailable\r\n\r\n", False),
        (b"HTTP/1.1 2000", False),
        (b"SSH-2.0-OpenSSH\r\n", False),
        (b"", False),
    ],
)
def test_only_a_gateway_that_answers_200_works(reply: bytes, works: bool) -> None:  # noqa: FBT001
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                connection.recv(4_096)
                connection.sendall(reply)

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            state = state_of(Spec(gateway_host="127.0.0.1", gateway_port=server.getsockname()[1]))
            assert gateway.is_answering(state, seconds=30) is works
        finally:
            thread.join()
    assert not gateway.is_answering(state), "nobody listens there any more"


@pytest.mark.completeness
def test_every_setting_of_the_gateway_is_compared(paths: Paths) -> None:
    compared = gateway.wanted_settings(paths, state_of(SPEC), SPEC)

    assert compared.keys() >= {name for name in SETTINGS if name.startswith("gateway.")}


def test_certificates_are_compared_by_their_absolute_paths(paths: Paths) -> None:
    folder = paths.state.parent
    spec = msgspec.structs.replace(
        SPEC, gateway_certificate=str(folder / "a.pem"), gateway_key="/etc/a.key"
    )

    compared = gateway.wanted_settings(paths, state_of(spec), spec)

    assert compared["gateway.tls.certificate"] == str(folder / "a.pem")
    assert compared["gateway.tls.key"] == "/etc/a.key"


@needs_linux  # macOS has only one loopback address
def test_a_taken_address_of_another_interface_is_found(paths, monkeypatch):
    monkeypatch.setattr(observation, "describe_users", lambda *_: [])
    state = state_of(SPEC)
    with socket.create_server(("127.0.0.2", 0)) as taken:
        state.redis = f"127.0.0.2:{taken.getsockname()[1]}"

        for running, expected in ((["gateway"], {}), ([], {"gateway.redis": state.redis})):
            seen = Observed(state=state, running=running)
            observation._observe_ports(paths, SPEC, seen, state)
            assert seen.unusable_addresses == expected


def test_a_removed_gateway_has_no_settings_to_start_with(paths: Paths) -> None:
    gateway.write_settings(paths, state_of(SPEC), SPEC)

    gateway.apply_settings(paths, state_of(Spec()), Spec())

    assert not paths.settings(GATEWAY).exists()
