"""The HTTP gateway under supervisord: starting, moving, restarting and stopping it."""

import os
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import closing
from pathlib import Path

import pytest

from orchestrator.cli.commands.status import _name_of
from orchestrator.cli.commands.top.terminal import Monitor
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.spec import GATEWAY_OFFSET
from orchestrator.hosting.folder.state import port_offsets, save
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes
from orchestrator.hosting.lifecycle.planning.observation import read_request
from orchestrator.hosting.lifecycle.start import preview_start
from orchestrator.hosting.processes.ports import reserve_ports
from orchestrator.hosting.processes.process import wait_gone
from orchestrator.hosting.supervision.gateway import GatewayView, read_status
from raftcache.common.system.process_state import identify
from tests.support.redis_gateway import Wire
from tests.support.shell import BOUND_S, SMALL_LOG, Shell, cluster_in
from tests.support.waiting import wait_until

YAML = (
    SMALL_LOG
    + "base_port: auto\nnodes: 1\nlimits: {clients: 200, value: 1KiB}\ngateway: {http: auto}\n"
)

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("checked_dry_runs")]


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("running"), YAML) as shell:
        yield shell


@pytest.fixture
def shell(shell):
    (shell.folder / "cluster.yaml").write_text(YAML)
    return shell


def seen(shell: Shell) -> GatewayView:
    cluster = Cluster.at(shell.folder / "cluster.yaml")
    view = read_status(cluster.paths, cluster.state)
    assert view is not None
    return view


def http(method: str, url: str, body: bytes | None = None) -> tuple[int, bytes]:
    request = urllib.request.Request(url, data=body, method=method)  # noqa: S310 - our own URL
    try:
        with urllib.request.urlopen(request, timeout=BOUND_S) as answer:  # noqa: S310
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def test_the_gateway_starts_stops_and_moves_with_up_and_down(shell: Shell) -> None:
    started = shell.document("up")
    gateway = started["gateway"]
    url = gateway["url"]
    assert gateway["state"] == "ready"
    assert http("PUT", f"{url}/api/v1/key/greeting", b"hello")[0] == 201
    assert shell("get", "greeting")[1] == "hello\n"

    os.kill(gateway["pid"], signal.SIGSTOP)  # `down` ends it nevertheless
    assert shell("down")[0] == 0
    with pytest.raises(urllib.error.URLError):
        http("GET", f"{url}/healthz")

    pid = shell.document("up")["gateway"]["pid"]
    assert http("GET", f"{url}/api/v1/key/greeting") == (200, b"hello")

    yaml = shell.folder / "cluster.yaml"
    base = shell.remembered()["base_port"]
    port = base + GATEWAY_OFFSET + 1  # No other test can take a port of the reserved range.
    fixed = YAML.replace("auto\nnodes", f"{base}\nnodes")

    yaml.write_text(fixed.replace("http: auto", f"http: 127.0.0.1:{port}"))
    second = shell.document("up")["gateway"]
    assert second["url"] == f"http://127.0.0.1:{port}" != url
    assert second["pid"] == pid

    yaml.write_text(fixed.replace("gateway: {http: auto}\n", ""))
    assert shell.document("up")["gateway"] is None
    assert "gateway" not in shell.pids()
    assert shell.status("ok")["gateway"] is None


def test_a_second_up_leaves_the_gateway_alone(running: Shell) -> None:
    before = running.pids()

    code, out, _ = running("up")

    assert code == 0
    assert f"open    {seen(running).url}/#token=" in out
    assert out.count(running.document("up")["token"]) == 1
    assert running.pids() == before


def test_status_and_logs_include_the_gateway(running: Shell) -> None:
    def healthy_status() -> str:
        code, out, _ = running("status")
        return out if code == 0 else ""

    out = wait_until(healthy_status, "the node and the gateway answer in time")

    assert f"HTTP at {seen(running).url}" in out
    assert running.status("ok")["gateway"]["pid"] == running.pids()["gateway"]
    assert "listens at" in running("logs", "gateway")[1]


def test_the_gateway_has_the_limits_of_cluster_yaml(running: Shell) -> None:
    assert http("PUT", f"{seen(running).url}/api/v1/key/a", b"x" * 1024)[0] == 201
    assert http("PUT", f"{seen(running).url}/api/v1/key/b", b"x" * 1025)[0] == 413


def test_paused_gateway_degrades_the_status_until_up_resumes_it(
    running: Shell,
) -> None:
    pid = seen(running).pid
    os.kill(pid, signal.SIGSTOP)

    status = running.status("degraded")

    assert status["gateway"]["state"] == "paused"
    assert running("up")[0] == 0
    wait_until(lambda: seen(running).state == "ready", "it is resumed")
    assert seen(running).pid == pid


def test_a_gateway_that_is_killed_is_started_again(running: Shell) -> None:
    running.settled("gateway")
    pid = seen(running).pid

    os.kill(pid, signal.SIGKILL)

    wait_until(lambda: seen(running).pid not in {None, pid}, "it is started again")
    wait_until(lambda: seen(running).state == "ready", "it works again")


@pytest.mark.parametrize(
    ("fault", "state", "undo"),
    [("kill", "down", "start"), ("stop", "down", "start"), ("pause", "paused", "resume")],
)
def test_a_fault_of_the_gateway_lasts_until_it_is_undone(running, fault, state, undo):
    running.settled("gateway")
    node = running.pids()["n1"]

    done = running.document(fault, "gateway")

    assert (done["nodes"], done["gateway"]) == ([], True)
    assert "gateway" not in running.document(undo, "all"), "`all` means the nodes"
    problem = f"the gateway is {state}"
    wait_until(lambda: f"ready, but {problem}" in running("status")[1], "status names it")
    wait_until(lambda: problem in running("wait", "--timeout", "100ms")[2], "wait fails")
    if fault == "kill":
        assert "the gateway was killed by a command" in running("logs")[1]
    assert running.document(undo)["gateway"]
    running.document("wait", "--timeout", f"{BOUND_S}s")
    assert running.pids()["n1"] == node


def test_the_gateway_can_be_restarted_alone(running):
    before = running.pids()

    running.document("restart", "gateway")

    assert [name for name, pid in running.pids().items() if pid != before[name]] == ["gateway"]


def test_ps_names_a_command_that_the_gateway_runs():
    command = "python -P -m orchestrator.cli --state .. --json kill n1"

    assert _name_of(command) == "command of the gateway: kill n1"


def test_ps_lists_the_lua_processes_of_the_gateway(shell):
    settings = YAML.replace("http: auto", "redis: auto") + "cache: {never_evict: [0]}\n"
    (shell.folder / "cluster.yaml").write_text(settings)
    with Wire(int(shell.document("up")["redis"].rpartition(":")[2])) as wire:
        assert wire.ask("EVAL", "return 1", 0) == b":1\r\n"

    assert "Lua process of the gateway" in shell.pids()


def test_top_has_a_row_for_the_gateway(running):
    with closing(Monitor(Cluster.at(running.folder / "cluster.yaml"))) as monitor:
        monitor.refresh()
        monitor.move(1)

        [row] = [line.text for line in monitor.screen.lines(79, 24) if line.is_chosen]

    assert row.startswith("> gateway")
    assert row.endswith("MiB")


def test_a_taken_port_is_found_before_anything_is_started(shell: Shell) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as other,
        closing(reserve_ports("127.0.0.1", port_offsets(1), start=os.getpid())) as reserved,
    ):
        port = other.getsockname()[1]
        text = YAML.replace("base_port: auto", f"base_port: {reserved.base}")
        (shell.folder / "cluster.yaml").write_text(text.replace("auto", f"127.0.0.1:{port}"))

        code, _, err = shell("up")

    assert code == 78
    assert f"port {port} (gateway, HTTP) is in use by pid {os.getpid()}" in err
    assert "write http: auto " in err


def test_the_gateway_ends_with_a_killed_supervisord_and_up_starts_it_again(running):
    pids = running.pids()
    gateway = identify(pids["gateway"])

    os.kill(pids["supervisord"], signal.SIGKILL)

    assert wait_gone([gateway], BOUND_S) == []
    assert running.document("up")["gateway"]["state"] == "ready"


def test_the_gateway_is_started_although_a_node_fails_to_start(shell):
    paths = Cluster.at(shell.folder / "cluster.yaml").paths
    paths.make()
    plan = preview_start(paths, read_request(paths, nodes=3), print)
    bootstrap_nodes(paths, plan.state, plan.spec)
    plan.state.bootstrapped = True
    save(paths, plan.state)
    (paths.data("n3") / "identity").write_bytes(b"damaged")

    code, _, err = shell("up")

    assert (code, "n3 is not ready" in err) == (78, True), err
    wait_until(lambda: seen(shell).state == "ready", "HTTP is served")
    url = f"{seen(shell).url}/api/v1/key/a"
    # A busy host may hold an election meanwhile: then it is 503 or 504.
    wait_until(lambda: http("PUT", url, b"v")[0] in {200, 201}, "a write is answered")


def test_a_failover_is_not_noticed_over_http(shell):
    # With --slow, the gateway waits longer for a leader, which a busy host needs.
    url = shell.document("up", "--nodes", "3", "--slow", "3")["gateway"]["url"]
    key = f"{url}/api/v1/key/counter"
    wait_until(lambda: http("PUT", key, b"0")[0] in {201, 204}, "a write is answered")

    assert shell("kill", "leader", "--no-wait")[0] == 0
    read = http("GET", key)
    written = http("PUT", key, b"1")
    view = http("GET", f"{url}/api/v1/cluster")[1]

    assert read == (200, b"0")
    assert written[0] == 204
    assert b'"answers":false' in view
    assert shell("kill", "one", "--no-wait")[0] == 0
    wait_until(lambda: http("GET", f"{url}/readyz")[0] == 503, "the lost quorum is noticed")
    assert http("GET", f"{url}/healthz")[0] == 200


def test_invalid_settings_exit_78_without_a_traceback(tmp_path: Path) -> None:
    settings = tmp_path / "gateway.json"
    settings.write_bytes(b'{"format": 2}')

    done = subprocess.run(
        [sys.executable, "-m", "raftcache.gateway", str(settings)],
        capture_output=True,
        text=True,
        check=False,
        timeout=BOUND_S,
    )

    assert done.returncode == 78
    assert "gateway.json" in done.stderr
    assert "Traceback" not in done.stderr
