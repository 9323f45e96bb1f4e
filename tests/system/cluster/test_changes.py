"""A changed cluster.yaml or another build is reported, and `up` or a rolling restart applies it."""

import shutil

import pytest

from raftcache import Client
from raftcache.settings import MIB
from tests.support.paths import ROOT
from tests.support.redis_gateway import Wire
from tests.support.shell import SMALL_LOG, Shell, cluster_in
from tests.support.waiting import BOUND_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("checked_dry_runs")]

BASE = SMALL_LOG + "base_port: auto\nnodes: 1\n"
GATEWAY = "gateway: {redis: auto}\n"
UP, ROLLING = "bin/cluster up", "bin/cluster restart --rolling"


def configure(shell, text):
    (shell.folder / "cluster.yaml").write_text(text)


def differences(shell):
    """Return what differs for each process, with the command. It leaves the cluster healthy."""
    return {
        one["name"]: ([*["build"] * bool(one["build"]), *one["settings"]], one["command"])
        for one in shell.status("ok")["differences"]
    }


def limits(document):
    return [node["status"]["settings"]["cache_bytes"] // MIB for node in document["nodes"]]


def test_up_applies_the_cache_settings_to_running_paused_and_stopped_nodes(shell):
    base = SMALL_LOG + "base_port: auto\n"
    shell.document("up")
    with Client.local(shell.folder, timeout=BOUND_S) as cache:
        for number in range(30):
            cache.set(f"key{number}", b"v" * 100_000)
    configure(shell, base + "cache: {max_bytes: 2MiB}\n")
    assert differences(shell) == dict.fromkeys(("n1", "n2", "n3"), (["cache.max_bytes"], UP))
    said = f"n1, n2, n3 still run with the old settings (cache.max_bytes: 512MiB, not 2MiB):  {UP}"
    assert said in shell("status")[1]
    pids = shell.pids()
    shell.document("pause", "n2", "--no-wait")
    shell.document("stop", "n3", "--no-wait")

    result = shell.document("up")

    assert (limits(result), result["outdated"]) == ([2, 2, 2], [])
    assert [shell.pids()[name] for name in ("n1", "n2")] == [pids["n1"], pids["n2"]]
    wait_until(lambda: "above cache.max_bytes, and too few keys may be" in shell("status")[1])

    configure(shell, base + "cache: {max_bytes: 2MiB, eviction: allkeys-lru}\n")
    shell.document("up")
    wait_until(lambda: shell.status("ok")["keys"] == 20)
    assert limits(shell.document("restart", "n1")["view"])[0] == 2


def test_a_rolling_restart_applies_the_file_and_restarts_the_gateway_only_if_it_differs(shell):
    configure(shell, BASE + GATEWAY)
    shell.document("up", "--slow", "2")
    assert differences(shell) == {}
    gateway = shell.pids()["gateway"]

    configure(shell, BASE + GATEWAY + "limits: {history: 16MiB}\n")
    assert shell.document("up", "--slow", "2")["outdated"] == ["n1"]
    configure(shell, BASE + GATEWAY + "limits: {history: 32MiB}\n")
    assert differences(shell) == {"n1": (["limits.history"], ROLLING)}
    [node] = shell.document("restart", "--rolling")["view"]["nodes"]
    settings = node["status"]["settings"]
    assert (settings["history_bytes"], settings["heartbeat_ms"]) == (32 * MIB, 100)
    assert (differences(shell), shell.pids()["gateway"]) == ({}, gateway)

    configure(shell, BASE + "gateway: {http: auto}\nlimits: {history: 32MiB, value: 1KiB}\n")
    assert differences(shell) == {
        "n1": (["limits.value"], ROLLING),
        "gateway": (["gateway.http", "gateway.redis", "limits.value"], ROLLING),
    }
    assert "restarting the gateway" in shell("restart", "--rolling")[2]
    assert differences(shell) == {}

    configure(shell, BASE + "limits: {history: 32MiB, value: 1KiB}\n")
    assert differences(shell) == {"gateway": (["gateway.http"], UP)}
    shell.document("restart", "--rolling")
    assert (differences(shell), "gateway" in shell.pids()) == ({}, False)
    advice = f"page    none; add `gateway: {{http: auto}}` to cluster.yaml, then:  {UP}"
    assert advice in shell("up", "--slow", "2")[1].splitlines()


def test_changed_settings_close_no_redis_connection(shell):
    configure(shell, BASE + GATEWAY)
    port = int(shell.document("up")["redis"].rpartition(":")[2])
    changed = BASE + "gateway: {redis: auto, node_routes: open}\ncache: {max_bytes: 64MiB}\n"
    with Wire(port) as wire:
        configure(shell, changed)
        said = shell("up")[1]
        assert "applied cache.max_bytes: 64MiB (was 512MiB) to n1" in said
        assert "applied gateway.node_routes: open (was token) to the gateway" in said

        configure(shell, changed + "limits: {value: 1KiB}\n")
        shell.document("restart", "--rolling")
        assert b"the limit is 1024" in wire.ask("SET", "a", b"x" * 1025)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("running"), BASE) as shell:
        yield shell


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (BASE + "limits: {valeu: 1KiB}", "unknown setting"),
        (BASE + "limits: [", "cluster.yaml:"),
        (BASE + "cluster: other", "other can't replace demo"),
        (BASE + "host: 127.0.0.2", "down && bin/cluster up"),
        (BASE + "restart: never", "while the cluster runs"),
        ("base_port: auto\nstorage: {durability: memory}", "durability: memory"),
    ],
)
def test_a_file_that_cannot_be_applied_stops_and_changes_nothing(running, text, reason):
    configure(running, "cache: {max_bytes: 2MiB}\n" + text)
    settings = running.folder / ".cluster/run/n1.json"
    before = running.pids(), settings.read_text()

    code, _, err = running("restart", "--rolling")

    assert (code, reason in err, "nothing was restarted" in err) == (78, True, True), err
    assert (running.pids(), settings.read_text()) == before
    assert reason in running.status("ok")["file_problem"]


def test_status_suggests_no_command_that_would_refuse_the_file(running):
    configure(running, BASE + "restart: never\nlimits: {history: 16MiB}\n")

    command = f"correct cluster.yaml, then {ROLLING}"
    assert differences(running) == {"n1": (["limits.history"], command)}


def test_another_build_is_reported_until_all_processes_run_it(tmp_path):
    for package in ("raftcache", "orchestrator"):
        shutil.copytree(ROOT / package, tmp_path / package)
    shell = Shell(tmp_path, BASE.replace("nodes: 1", "nodes: 2") + GATEWAY, root=tmp_path)
    try:
        shell.document("up")
        with (tmp_path / "raftcache/__init__.py").open("a") as code:
            code.write("# another commit\n")
        assert differences(shell) == dict.fromkeys(("n1", "n2", "gateway"), (["build"], ROLLING))
        gateway = shell.document("up")["gateway"]
        shell.document("restart", "n1", "--rolling")
        assert list(differences(shell)) == ["n2", "gateway"], "the gateway waits for the last node"
        assert "the gateway still runs an old build" in shell("restart", "n2")[2]

        assert shell.document("up")["gateway"]["build"] != gateway["build"]

        shell.document("stop", "n1,n2", "--no-wait")
        with (tmp_path / "raftcache/__init__.py").open("a") as code:
            code.write("# a third commit\n")
        shell.document("up")  # No node tells the dry run that the gateway will be outdated.
        assert differences(shell) == {}

        shell.root = ROOT  # supervisord does not start the code of this installation.
        assert differences(shell)["n1"] == (["build"], f"bin/cluster down && {UP}")
    finally:
        shell.end()
