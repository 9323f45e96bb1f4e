"""Credentials in a running cluster: roles, revocation and replacement."""

import asyncio
import contextlib
import os
import resource
import select
import shutil
import socket
import subprocess
import sys
import threading

import pytest
import zmq
from zmq.utils.monitor import parse_monitor_message

from raftcache.client import (
    AsyncClient,
    Client,
    Forbidden,
    RaftCacheError,
    RequestError,
    Unreachable,
)
from raftcache.common.formats.key_files import encrypt, read_client_keys
from raftcache.transport.authenticated_connections import UNAUTHENTICATED_MAX
from tests.support.pages import programs
from tests.support.paths import ROOT
from tests.support.programs import NODE_MODULES, node_js
from tests.support.protocol_page import PAGE
from tests.support.standalone_nodes import own_network
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


@pytest.fixture
def web(cluster):
    """A client that exists for one test."""
    cluster.keys.add_client("web", "write")
    yield "web"
    if "web" in cluster.keys.trusted.clients:
        cluster.keys.revoke("web")


@pytest.mark.feature("several hosts")
def test_read_role_can_read_but_not_write(cluster):
    cluster.keys.add_client("reader", "read")
    with cluster.client() as admin:
        admin.set("greeting", "hello")

    with cluster.client("reader") as reader:
        assert reader.get("greeting") == b"hello"
        with pytest.raises(Forbidden, match="needs the role write"):
            reader.set("greeting", "bye")
    with (
        cluster.client("reader", exactly_once=False) as reader,
        pytest.raises(Forbidden, match="`set` needs the role write"),
    ):
        reader.set("greeting", "bye")


def test_client_without_a_valid_credential_gets_an_explanatory_error(
    cluster, web, tmp_path, monkeypatch
):
    endpoints = cluster.endpoints
    monkeypatch.delenv("RAFTCACHE_KEY", raising=False)
    with (
        Client(endpoints, timeout=1) as client,
        pytest.raises(Unreachable, match=r"the node may require a credential .*RAFTCACHE_KEY"),
    ):
        client.get("greeting")

    revoked = tmp_path / "client-web.json"
    cluster.file(web).rename(revoked)
    cluster.keys.revoke(web)
    with Client(endpoints, timeout=1, key=revoked) as client:
        wait_until(lambda: fails_with(client, "revoked"), "the node has read the file")


def fails_with(client, text):
    try:
        client.get("greeting", timeout=1)
    except RequestError as error:
        return text in str(error)
    return False


@pytest.mark.feature("several hosts")
def test_environment_variable_selects_the_credential(cluster, monkeypatch):
    monkeypatch.setenv("RAFTCACHE_KEY", str(cluster.file()))
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", ",".join(cluster.endpoints))

    with Client.local(timeout=60) as client:
        client.set("greeting", "hello")

    async def read():
        async with AsyncClient(cluster.endpoints, timeout=60) as client:
            return await client.get("greeting")

    assert asyncio.run(read()) == b"hello"


@pytest.mark.feature("several hosts")
def test_a_revoked_key_loses_its_connections(cluster, web):
    """That includes a subscriber, which never sends anything."""
    keys, endpoint = read_client_keys(cluster.file(web)), cluster.endpoints[0]
    with (
        Client(endpoint, key=cluster.file(web), timeout=60) as client,
        zmq.Context() as context,
        context.socket(zmq.SUB) as subscriber,
        subscriber.get_monitor_socket(
            int(zmq.Event.HANDSHAKE_SUCCEEDED | zmq.Event.DISCONNECTED)
        ) as events,
    ):
        client.set("greeting", "hello")  # the node knows the key
        subscriber.setsockopt(zmq.SUBSCRIBE, b"raft")
        encrypt(subscriber, keys, keys.cluster[0])
        subscriber.connect(endpoint.replace(":7400", ":7600"))
        assert kind_of(events) == zmq.Event.HANDSHAKE_SUCCEEDED

        cluster.keys.revoke(web)

        assert kind_of(events) == zmq.Event.DISCONNECTED
        wait_until(lambda: fails_with(client, "revoked"), "the client is refused")


def read_all(stream):
    """Return what a program has written to an unbuffered pipe since the last time."""
    parts = []
    while select.select([stream], [], [], 0)[0]:
        parts.append(stream.read(65536))
        assert parts[-1], "the program has ended"
    return b"".join(parts).decode()


def test_events_report_that_a_key_was_revoked_and_continue_later(cluster, web):
    trusted = cluster.keys.path / "trusted.json"
    before = trusted.read_bytes()
    key = shutil.copy(cluster.file(web), cluster.path)
    command = [
        *(sys.executable, "-m", "orchestrator.cli", "events", "-f", "--all"),
        *("--endpoints", ",".join(cluster.endpoints), "--key", key),
    ]
    with (
        cluster.client() as admin,
        subprocess.Popen(command, cwd=ROOT, stdout=-1, stderr=-1, bufsize=0) as process,
    ):

        def prints_events():
            admin.set("greeting", "hello")
            return "commit" in read_all(process.stdout)

        def has_printed(*texts):
            printed.append(read_all(process.stderr))
            return all(text in "".join(printed) for text in texts)

        try:
            wait_until(prints_events, "events arrive")
            printed = []
            cluster.keys.revoke(web)
            reason = (
                "no node answers",
                "does not accept the credential",
                "as soon as a node can be reached",
            )
            wait_until(lambda: has_printed(*reason), "the reason")
            read_all(process.stdout)
            trusted.write_bytes(before)
            wait_until(lambda: has_printed("connected again"), "it is connected again")
            wait_until(prints_events, "events arrive again")
        finally:
            process.kill()


def test_a_status_that_is_watched_continues_with_the_new_key(cluster, web):
    old = shutil.copy(cluster.file(web), cluster.path)
    command = [
        *(sys.executable, "-m", "orchestrator.cli", "status", "--watch", "--key"),
        *(str(cluster.file(web)), "--endpoints", ",".join(cluster.endpoints)),
    ]
    with subprocess.Popen(command, cwd=ROOT, stdout=-1, bufsize=0) as process:

        def shows_leader():
            return "leads in term" in read_all(process.stdout)

        try:
            wait_until(shows_leader, "the status")
            cluster.keys.replace(web, proceed=False)
            cluster.keys.replace(web, proceed=True)
            for endpoint in cluster.endpoints:
                with Client(endpoint, key=old) as client:
                    wait_until(
                        lambda client=client: fails_with(client, "revoked"), "an outdated key"
                    )
            read_all(process.stdout)
            for _ in range(2):  # the first may be from before
                wait_until(shows_leader, "the status, with the new key")
        finally:
            process.kill()


def test_join_at_a_wrong_port_is_reported(cluster, tmp_path):
    """It names the peer port, to which the node adds 100 again."""
    cluster.keys.add_node("n9")
    command = [
        *(sys.executable, "-m", "orchestrator.cli", "node", "--data", str(tmp_path / "n9")),
        *("--name", "n9", "--keys", str(cluster.keys.path), "--listen", f"{own_network()}.9"),
        *("--join", f"{cluster.hosts[0].address}:7500"),
    ]
    with subprocess.Popen(command, cwd=ROOT, stdout=-1, text=True) as process:
        try:
            assert any("or is not a port for nodes" in line for line in process.stdout)
        finally:
            process.kill()
            cluster.keys.revoke("n9")


def kind_of(events):
    assert events.poll(60_000), "nothing happens"
    return parse_monitor_message(events.recv_multipart())["event"]


@pytest.fixture
def many_files():
    """Allow more open files than the usual 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 3 * UNAUTHENTICATED_MAX), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.usefixtures("many_files")
def test_unauthenticated_connections_are_closed_and_counted(cluster):
    address, port = cluster.hosts[0].address, 7400

    with cluster.client() as client, contextlib.ExitStack() as strangers:

        def rejected():
            status = client.status(cluster.endpoints[0], timeout=60)
            return status["metrics"]["rejected_connections"]

        before = rejected()
        client.set("greeting", "hello")
        for number in range(2 * UNAUTHENTICATED_MAX):
            # While the node limits the rate, it resets new connections at any moment.
            with contextlib.suppress(ConnectionResetError, BrokenPipeError):
                stranger = strangers.enter_context(socket.create_connection((address, port)))
                if number % 10 == 0:
                    stranger.send(b"GET / HTTP/1.1\r\n\r\n")

        assert client.get("greeting") == b"hello"
        with cluster.client() as another:
            assert another.get("greeting") == b"hello"
        wait_until(lambda: rejected() >= before + UNAUTHENTICATED_MAX, "a count")


def test_every_key_is_replaced_while_a_client_writes(cluster, web):
    """No write fails, and none is lost or repeated."""
    written, failures, is_done = [], [], threading.Event()

    def write():
        with cluster.client(web) as client:
            before = int(client.get("hits") or 0)
            while not is_done.wait(0.002):
                try:
                    written.append(client.incr("hits") - before)
                except RaftCacheError as error:
                    failures.append(error)

    def some_writes():
        count = len(written)
        wait_until(lambda: failures or len(written) > count + 10, "the client writes")

    writer = threading.Thread(target=write)
    writer.start()
    try:
        some_writes()
        for name in (web, "n1", "cluster"):
            step = cluster.keys.replace(name, proceed=False)
            while step != "removed":
                some_writes()
                if step == "used":
                    cluster.restart_each_node()
                step = cluster.keys.replace(name, proceed=True)
            some_writes()
    finally:
        is_done.set()
        writer.join()

    assert failures == []
    assert written == list(range(1, len(written) + 1))


@pytest.mark.parametrize("language", ["python", "js"])
def test_the_programs_that_the_protocol_page_shows_use_a_key(cluster, language):
    program = [sys.executable, "-c"]
    if language == "js":
        program = [node_js(), "-e"]
    with cluster.client() as client:
        client.set("greeting", "hello")
    text = programs(PAGE, language)[1].replace("tcp://n1.example:7400", cluster.endpoints[0])

    done = subprocess.run(
        [*program, text],
        env={**os.environ, "RAFTCACHE_KEY": str(cluster.file()), "NODE_PATH": str(NODE_MODULES)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert (done.stdout, done.stderr) == ("hello\n", "")


def test_a_node_that_other_hosts_can_reach_does_not_start_without_keys(tmp_path):
    command = [sys.executable, "-m", "orchestrator.cli", "node", "--data", str(tmp_path / "n1")]
    done = subprocess.run(
        [*command, "--listen=0.0.0.0", "--advertise", "n1.example"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert done.returncode == 78
    assert "raftcache credentials create DIR --nodes" in done.stdout + done.stderr
