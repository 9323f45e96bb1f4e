"""A cluster with `authentication: true` serves its owner, and no other user of the host."""

import asyncio
import http.client
import os
import re
import sys
import tempfile
from contextlib import closing, suppress
from pathlib import Path

import psutil
import pytest
import redis
import zmq
from zmq.utils.monitor import recv_monitor_message

from orchestrator.cli.commands.top.terminal import Monitor
from orchestrator.cli.registry import LISTED
from orchestrator.errors import BadConfiguration
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.standalone.gateway import read_gateway_settings
from raftcache.client import AsyncClient, Client, NoLocalCluster
from tests.support.folders_in_use import delete_in_use
from tests.support.shell import SMALL_LOG, cluster_in
from tests.support.users import as_another_user, is_root
from tests.support.waiting import BOUND_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.slow]

OPEN = SMALL_LOG + "base_port: auto\nchaos: {enabled: true}\ngateway: {http: auto, redis: auto}\n"
SETTING = "authentication: true\n"
COMMANDS = """
    up; wait; ps; logs; env; check; inspect memory; queue; events --for 100ms
    set k 1; get k; incr k; append k 0; copy k c; expire c 1h; ttl c; delete c; keys
    watch k --from-rev 1 -n 1
    export keys.jsonl; delete k; import keys.jsonl; snapshot save backup
    bench --clients 2 --seconds 1
    transfer; link n1 n2 --delay 1ms; faults; isolate n1; partition n1|n2,n3; heal
    disk n1 --delay 1ms; heal
    pause n1; resume; kill n2; stop n3; start; restart n3
    add; replace n4; remove n4; scale 3
"""
TESTED_SEPARATELY = {"status", "top", "lock", "down"}
WITHOUT_THE_RUNNING_CLUSTER = {
    *("init", "schema", "completion", "render", "credentials", "recover"),
    *("node", "gateway", "demo", "run", "chaos", "simulate"),
}


@pytest.fixture(scope="module")
def owner():
    """The command line of a cluster whose state folder was open to all users before."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / ".cluster").mkdir()
        for path in (folder, folder / ".cluster"):
            path.chmod(0o755)
        with cluster_in(folder, OPEN + SETTING) as shell:
            yield shell


def http_status(address, path, token=""):
    with closing(http.client.HTTPConnection(address, timeout=BOUND_S)) as connection:
        connection.request("GET", path, headers={"Authorization": f"Bearer {token}"})
        return connection.getresponse().status


def accepts_without_credential(endpoint, socket_type):
    with zmq.Context() as context, context.socket(socket_type) as socket:
        socket.linger = 0
        outcomes = zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED
        with socket.get_monitor_socket(outcomes) as monitor:
            socket.connect(endpoint)
            assert monitor.poll(int(BOUND_S * 1_000))
            event = recv_monitor_message(monitor)["event"]
            socket.disable_monitor()
    return event == zmq.EVENT_HANDSHAKE_SUCCEEDED


def open_ports(state):
    """Return the addresses of a cluster that serve a client without a credential or token."""
    socket_types = {"client": zmq.DEALER, "peer": zmq.DEALER, "events": zmq.SUB}
    found = [
        node[port]
        for node in state["nodes"]
        for port, socket_type in socket_types.items()
        if accepts_without_credential(node[port], socket_type)
    ]
    if any(http_status(state["gateway"], path) != 401 for path in ("/metrics", "/api/v1/key/k")):
        found.append(state["gateway"])
    with suppress(redis.AuthenticationError), redis.from_url(f"redis://{state['redis']}") as client:
        client.ping()
        found.append(state["redis"])
    return found


@is_root
def test_another_user_is_refused_at_every_port_and_file(owner):
    state = owner.remembered()
    listening = {
        connection.laddr.port
        for pid in owner.pids().values()
        for connection in psutil.Process(pid).net_connections()
        if connection.status == psutil.CONN_LISTEN
    }
    assert len(listening) == 3 * len(state["nodes"]) + 2, "`open_ports` must try every port"
    assert open_ports(state) == []  # It also imports modules that the other user may not read.
    files = list((owner.folder / ".cluster").rglob("*"))

    with as_another_user():
        assert open_ports(state) == []
        assert [path for path in files if os.access(path, os.F_OK)] == []
        with pytest.raises(NoLocalCluster, match="Permission denied"):
            Client.local(owner.folder)


def test_every_command_works_for_the_owner(owner):
    commands = [text.split() for text in re.split(r"[;\n]", COMMANDS.strip())]
    covered = {words[0] for words in commands} | TESTED_SEPARATELY | WITHOUT_THE_RUNNING_CLUSTER
    assert covered == {verb.split()[0] for verb in LISTED}

    for words in commands:
        code, out, err = owner(*words)
        assert code == 0, (words, out, err)

    program = "import raftcache; raftcache.Client.local().get('k')"
    assert owner("lock", "name", "--", sys.executable, "-c", program)[0] == 0
    with closing(Monitor(Cluster.at(owner.folder / "cluster.yaml"))) as top:

        def shows_an_election():
            owner("transfer")
            top.refresh()
            return top.screen.health.leader and top.screen.events

        wait_until(shows_an_election, pause_s=0.3)


def test_clients_and_printed_addresses_work_for_the_owner(owner, monkeypatch):
    async def read():
        async with AsyncClient.local(owner.folder) as client:
            return await client.get("shared")

    with Client.local(owner.folder) as client:
        client.set("shared", b"v")
    assert asyncio.run(read()) == b"v"

    for verb in ("up", "status"):
        _, out, _ = owner(verb)
        address, token = re.search(r"http://(\S+)/#token=(\w+)", out).groups()
        assert http_status(address, "/api/v1/key/shared", token) == 200
        assert http_status(address, "/api/v1/command", token) == 200
        with redis.from_url(re.search(r"redis://\S+", out)[0]) as client:
            assert client.ping()

    for name, value in owner.document("env")["environment"].items():
        monkeypatch.setenv(name, value)
    with Client.local() as client:
        assert client.get("shared") == b"v"


def test_a_second_gateway_needs_tokens_too(owner):
    environment = owner.document("env")["environment"]

    with pytest.raises(BadConfiguration, match="--tokens is missing") as caught:
        read_gateway_settings({}, environment)

    tokens = caught.value.hint.split()[1]
    assert (owner.folder / ".cluster/http-tokens").samefile(tokens)
    assert read_gateway_settings({"tokens": tokens}, environment).tokens_file == tokens


def test_a_deleted_folder_gets_advice_that_needs_no_credential(tmp_path):
    with cluster_in(tmp_path, SMALL_LOG + "base_port: auto\n" + SETTING, "--nodes", "1") as shell:
        delete_in_use(tmp_path / ".cluster")

        for verb in ("status", "up"):
            _, _, err = shell(verb)
            assert "was deleted" in err
            assert "down && bin/cluster up" in err
            assert "snapshot save" not in err
        shell.document("down")
        shell.document("up", "--nodes", "1")


def test_down_and_up_switch_it_on_and_off_for_existing_data(tmp_path, monkeypatch):
    def switch(text):
        (tmp_path / "cluster.yaml").write_text(text)
        for command in (["up"], ["restart", "--rolling"]):
            code, _, err = shell(*command)
            assert (code, "down && " in err) == (78, True), err
        assert "can't be applied: authentication: " in shell("status")[1]
        shell.document("down")
        shell.document("up")
        assert shell("get", "k")[1].strip() == "v"

    with cluster_in(tmp_path, OPEN, "--nodes", "1") as shell:
        shell.document("set", "k", "v")
        switch(OPEN + SETTING)
        assert open_ports(shell.remembered()) == []
        monkeypatch.setenv("RAFTCACHE_KEY", shell.document("env")["environment"]["RAFTCACHE_KEY"])
        (tmp_path / ".cluster/cluster.json").unlink()
        shell.document("get", "k")

        switch(OPEN)
        assert len(open_ports(shell.remembered())) == 5
        assert shell.document("env")["environment"]["RAFTCACHE_KEY"] == ""
