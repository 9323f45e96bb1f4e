"""The state file of a cluster, its folder and its lock."""

import contextlib
import errno
import fcntl
import os
import socket
import stat
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from orchestrator.errors import BadConfiguration, NoCluster, TryAgain
from orchestrator.hosting.config.spec import GATEWAY_OFFSET, NODES_MAX, PORT_BAND, Spec
from orchestrator.hosting.folder import state as state_module
from orchestrator.hosting.folder.paths import SOCKET_PATH_BYTES_MAX, Paths, locate
from orchestrator.hosting.folder.state import (
    load,
    load_existing,
    locked,
    new_state,
    port_offsets,
    save,
    update_state,
)
from orchestrator.hosting.supervision.supervisor import Supervisor, configuration


def test_a_state_is_read_as_it_was_written(paths: Paths) -> None:
    written = new_state(Spec(), 3, 7400)
    written.bootstrapped = True
    written.saw_leader("n2", 4)

    save(paths, written)

    assert load(paths) == written
    assert not list(paths.state.glob("*.tmp"))


def test_a_state_is_kept_where_folders_cant_be_synced(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    sync = os.fsync

    def refuse_folders(handle: int) -> None:
        if stat.S_ISDIR(os.fstat(handle).st_mode):
            raise OSError(errno.EINVAL, "Invalid argument")
        sync(handle)

    monkeypatch.setattr(os, "fsync", refuse_folders)
    written = new_state(Spec(), 3, 7400)

    save(paths, written)

    assert load(paths) == written


def test_a_file_system_without_locks_is_named(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_file: object, _operation: int) -> None:
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", refuse)

    with pytest.raises(BadConfiguration, match="No locks available") as caught, locked(paths, "up"):
        pass

    assert "--state DIR" in caught.value.hint


def test_two_clusters_never_share_an_identity() -> None:
    assert new_state(Spec(), 3, 7400).cluster_id != new_state(Spec(), 3, 7400).cluster_id


def test_a_node_has_three_ports_by_its_number() -> None:
    state = new_state(Spec(), 2, 7400)

    assert state.ports() == [
        ("n1", "clients", 7401),
        ("n1", "peers", 7501),
        ("n1", "events", 7601),
        ("n2", "clients", 7402),
        ("n2", "peers", 7502),
        ("n2", "events", 7602),
    ]
    assert sorted(7400 + offset for offset in port_offsets(2)) == sorted(
        port for _, _, port in state.ports()
    )


def test_the_ports_of_a_cluster_include_that_of_the_gateway() -> None:
    state = new_state(Spec(), 1, 7400)
    state.gateway = "127.0.0.1:7480"

    assert state.ports()[-1] == ("gateway", "HTTP", 7480)
    assert NODES_MAX < GATEWAY_OFFSET < PORT_BAND


@pytest.mark.parametrize(("nodes", "quorum"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)])
def test_a_quorum_is_more_than_half(nodes: int, quorum: int) -> None:
    assert new_state(Spec(), nodes, 7400).quorum() == quorum


def test_old_leader_is_the_previous_distinct_leader() -> None:
    state = new_state(Spec(), 3, 7400)

    news = [
        state.saw_leader(*seen) for seen in [("n3", 0), ("n1", 1), ("n1", 1), ("n2", 2), ("n2", 3)]
    ]

    assert news == [True, True, False, True, True]
    assert state.old_leader == "n1"
    assert not state.saw_leader("n3", 2)  # an outdated observation


def test_before_the_first_up_there_is_no_cluster(paths: Paths) -> None:
    assert load(paths) is None
    with pytest.raises(NoCluster):
        load_existing(paths)
    save(paths, new_state(Spec(), 3, 7400))  # an `up` that was killed before the bootstrap
    with pytest.raises(NoCluster):
        load_existing(paths)


@pytest.mark.parametrize("data", [b"", b"{", b"[]", b'{"format": 1}', b"\xff"])
def test_a_damaged_state_that_nothing_can_replace_is_refused(paths: Paths, data: bytes) -> None:
    paths.cluster_json.write_bytes(data)

    with pytest.raises(BadConfiguration, match=r"cluster\.json is damaged") as caught:
        load(paths)
    assert "up --wipe" in caught.value.hint


def test_a_state_of_a_later_version_is_refused(paths: Paths) -> None:
    state = new_state(Spec(), 3, 7400)
    state.format = 2
    paths.cluster_json.write_bytes(msgspec.json.encode(state))

    with pytest.raises(BadConfiguration, match="has format 2; this version supports 1"):
        load(paths)


def test_a_change_that_fails_is_not_saved(paths: Paths) -> None:
    state = new_state(Spec(), 3, 7400)
    state.bootstrapped = True
    save(paths, state)

    def fail_midway() -> None:
        with update_state(paths, "kill") as changed:
            changed.node("n1").wanted = "killed"
            raise RuntimeError

    with pytest.raises(RuntimeError):
        fail_midway()

    assert load(paths) == state


def test_a_command_that_holds_the_lock_is_named(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_module, "LOCK_SECONDS_MAX", 0.0)
    with locked(paths, "up"), pytest.raises(TryAgain, match=rf"\(pid {os.getpid()}: up\)"):
        locked(paths, "down").__enter__()
    with locked(paths, "down"), paths.lock.open() as file:
        assert file.read() == f"pid {os.getpid()}: down"
        with pytest.raises(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)


def test_the_state_folder_is_private_and_ignores_itself(paths: Paths) -> None:
    assert (paths.state / ".gitignore").read_text().splitlines()[-1] == "*"
    assert paths.state.stat().st_mode & 0o777 == 0o700
    assert paths.sockets == paths.run


@pytest.mark.parametrize("name", ["a" * 120, "ä" * 60, "b"])
def test_a_socket_can_be_reached_however_long_its_path_is(tmp_path, name):
    """The address of a Unix socket has at most about 107 bytes."""
    paths = Paths(tmp_path / name / ".cluster", None)
    paths.make()
    assert paths.make_sockets() == paths.run
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
        with contextlib.chdir(paths.run):
            server.bind("n1.admin")
        server.listen()
        client.connect(paths.address(paths.admin_socket("n1")))
    assert paths.admin_endpoint("n1") == f"ipc://{paths.address(paths.admin_socket('n1'))}"
    assert paths.socket_files() == [paths.admin_socket("n1")], "nothing else is left there"


@pytest.mark.parametrize("call", [(socket.socket, "bind"), (Path, "chmod")], ids=["bind", "chmod"])
def test_sockets_move_where_the_file_system_takes_none(paths, monkeypatch, call):
    def refuse(*_):
        raise OSError(errno.EINVAL, "Invalid argument")

    monkeypatch.setattr(*call, refuse)
    moved = paths.make_sockets()
    try:
        assert moved != paths.run
        assert paths.socket_files() == []
        assert moved.stat().st_mode & 0o777 == 0o700
        assert len(os.fsencode(moved / "supervisor.sock")) <= SOCKET_PATH_BYTES_MAX
        assert paths.make_sockets() == moved, "the second time it is there already"
        paths.conf.write_text(configuration(paths, ["n1"], restart="never", sockets=moved))
        assert Paths(paths.state, None).supervisor_socket == moved / "supervisor.sock"
    finally:
        moved.rmdir()


@pytest.mark.processes
def test_a_failed_start_of_supervisord_shows_its_reason(paths):
    paths.conf.write_text("")

    with pytest.raises(BadConfiguration, match="does not include supervisord section"):
        Supervisor(paths).launch("run")


@pytest.mark.parametrize(
    ("name", "place", "mode"),
    [(".cluster", ".", 0o700), ("dedicated", "..", 0o700), ("shared", ".", 0o770)],
)
def test_only_the_files_of_the_cluster_become_private_again(tmp_path, name, place, mode):
    paths = Paths(tmp_path / name, None)
    paths.make()
    paths.credentials.mkdir()
    other = paths.state / place / "notes"
    own = [paths.lock, paths.token, paths.tokens, paths.client_credential("admin"), paths.log("n1")]
    for file in (*own, other):
        file.touch()
    (paths.logs / "link").symlink_to(other)
    for path in tmp_path.rglob("*"):
        path.chmod(0o770 if path.is_dir() else 0o660)

    paths.make()

    assert {file.stat().st_mode & 0o777 for file in own} == {0o600}
    assert [path.stat().st_mode & 0o777 for path in (other, paths.state)] == [0o660, mode]


def test_a_sockets_folder_that_stays_open_to_others_is_refused(paths, monkeypatch):
    paths.sockets.chmod(0o777)
    monkeypatch.setattr(Path, "chmod", lambda *_: None)

    with pytest.raises(BadConfiguration, match="not a private folder of yours"):
        paths.make()


def test_the_folder_of_another_user_is_left_to_that_user(paths, monkeypatch):
    """With `sudo`, `up` would leave files there that the user can't change."""
    monkeypatch.setattr(os, "getuid", lambda: 12345)

    with pytest.raises(BadConfiguration, match="belongs to") as caught:
        paths.make()
    assert "sudo -u" in caught.value.hint


def test_cluster_yaml_is_looked_for_upward(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    below = tmp_path / "a" / "b"
    below.mkdir(parents=True)
    (tmp_path / "cluster.yaml").write_text("nodes: 3\n")
    monkeypatch.chdir(below)

    found = locate(None, None)

    assert (found.file, found.state) == (tmp_path / "cluster.yaml", tmp_path / ".cluster")
    assert locate(None, "here").state == below / "here"
    with pytest.raises(BadConfiguration, match="there is no such file"):
        locate("nowhere.yaml", None)


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda folder: (folder / "cluster.yaml").mkdir(), "this is a folder"),
        (lambda folder: (folder / "cluster.yaml").symlink_to("x"), "this symbolic link is broken"),
        (lambda folder: (folder / "cluster.yml").touch(), "mv cluster.yml cluster.yaml"),
        (lambda folder: (folder / "Cluster.yaml").touch(), "mv Cluster.yaml cluster.yaml"),
    ],
)
def test_near_match_for_cluster_yaml_is_named_in_the_error(
    make: Callable[[Path], None], message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Docker creates a folder if a volume names a missing file."""
    make(tmp_path)
    monkeypatch.chdir(tmp_path)

    with pytest.raises(NoCluster) as caught:
        locate(None, None)

    assert message in f"{caught.value.message}\n{caught.value.hint}"
