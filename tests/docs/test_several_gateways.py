"""Runs the manual's configuration in HAProxy: all connections of a worker reach one gateway."""

import csv
import socket
import ssl
import subprocess
from contextlib import ExitStack, suppress
from socketserver import ThreadingTCPServer
from threading import Event, Thread

import pytest

from tests.support.certificates import make_certificate, trusting
from tests.support.pages import programs
from tests.support.paths import ROOT
from tests.support.programs import system_daemon
from tests.support.skips import needs_linux
from tests.support.waiting import BOUND_S, wait_until

pytestmark = [pytest.mark.processes, needs_linux]  # Only Linux has many loopback addresses.

PAGE = ROOT / "docs/guides/redis.md"
NAMES = ("n1", "n2")
WORKERS = [f"127.0.0.{number}" for number in range(2, 14)]


class Gateway:
    """Stands in for a gateway: it answers the manual's check, and tells clients its name."""

    def __init__(self, name, tls):
        self.name, self.has_majority, self.closes_connections = name, True, True
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(tls.certificate, tls.key)
        self._reserved = socket.socket()  # It keeps the port while the gateway is stopped.
        self._reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        self._reserved.bind(("127.0.0.1", 0))
        self.port = self._reserved.getsockname()[1]
        self.start()

    def start(self):
        self._server = server = ThreadingTCPServer(("127.0.0.1", self.port), self._serve, False)
        server.allow_reuse_port = server.daemon_threads = True
        server.request_queue_size = 100
        server.server_bind()
        server.server_activate()
        self._stopped = Event()
        Thread(target=server.serve_forever, args=[0.01], daemon=True).start()

    def stop(self):
        """Refuse new connections."""
        self._server.shutdown()
        self._server.server_close()
        self._stopped.set()

    def close(self):
        self.stop()
        self._reserved.close()

    def _serve(self, plain, *_):
        with (
            suppress(OSError),
            self._tls.wrap_socket(plain, server_side=True) as connection,
            connection.makefile("rb") as lines,
        ):
            with suppress(OSError):
                for line in lines:
                    connection.sendall(self._reply(line.strip()))
            if not self.closes_connections:
                self._stopped.wait()

    def _reply(self, command):
        if command == b"PING":
            return b"+PONG\r\n" if self.has_majority else b"-UNAVAILABLE\r\n"
        return b"+OK\r\n" if command == b"AUTH TOKEN" else self.name.encode()


class Balancer:
    """HAProxy with the manual's two listeners, and the connections of its clients."""

    def __init__(self, stack, folder):
        tls = make_certificate(folder, "cache")
        self.gateways = {name: Gateway(name, tls) for name in NAMES}
        for gateway in self.gateways.values():
            stack.callback(gateway.close)
        self._tls, self._connections = trusting(tls), []
        self._listeners = {
            name: stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            for name in ("redis", "jobs", "stats")
        }
        (folder / "haproxy.cfg").write_text(self._configuration())
        process = stack.enter_context(
            subprocess.Popen(
                [system_daemon("haproxy"), "-db", "-n", "200", "-f", "haproxy.cfg"],
                cwd=folder,
                pass_fds=[listener.fileno() for listener in self._listeners.values()],
            )
        )
        stack.callback(process.kill)
        stack.callback(self._close_connections)
        # At first, a single failed check would mark a gateway as down.
        wait_until(lambda: {self._row("redis", name)["check_status"] for name in NAMES} == {"L7OK"})

    def _configuration(self):
        text = "\n".join(programs(PAGE, "text"))
        files = {name: f"fd@{listener.fileno()}" for name, listener in self._listeners.items()}
        changes = {
            ":6379": files["redis"],
            ":6380": files["jobs"],
            "inter 1s": "inter 1s fastinter 200ms downinter 200ms",
            **{f"{name}.example:7479": f"127.0.0.1:{self.gateways[name].port}" for name in NAMES},
        }
        for shown, used in changes.items():
            assert shown in text
            text = text.replace(shown, used)
        return f"global\n    stats socket {files['stats']}\n{text}"

    def _show(self, what):
        with socket.create_connection(self._listeners["stats"].getsockname(), BOUND_S) as stats:
            stats.sendall(f"show {what}\n".encode())
            with stats.makefile() as reply:
                return reply.read()

    def _row(self, listener, server):
        rows = csv.DictReader(self._show("stat").splitlines())
        return next(row for row in rows if (row["# pxname"], row["svname"]) == (listener, server))

    def wait_for_expiry(self):
        """Wait until HAProxy has forgotten a client that came after all others, and left."""
        source = "127.0.0.99"
        self.connect([source])
        assert source in self._show("table jobs")
        self._connections.pop().close()
        wait_until(lambda: source not in self._show("table jobs"))

    def wait_for(self, status, *names):
        wait_until(lambda: all(self._row("jobs", name)["status"] == status for name in names))

    def set_majority(self, has_majority, *names):
        for name in names:
            self.gateways[name].has_majority = has_majority
        self.wait_for("UP" if has_majority else "DOWN", *names)

    def connect(self, sources=WORKERS, listener="jobs"):
        """Open one more connection from each address; return the gateways that they reach."""
        address, opened = self._listeners[listener].getsockname(), []
        for source in sources:
            plain = socket.create_connection(address, BOUND_S, (source, 0))
            opened.append(self._tls.wrap_socket(plain, do_handshake_on_connect=False))
        self._connections += opened
        return [gateway_of(connection) for connection in opened]

    def ask_again(self):
        """Return the gateways of all open connections."""
        return [gateway_of(connection) for connection in self._connections]

    def disconnect(self):
        self._close_connections()
        wait_until(lambda: self._row("jobs", "FRONTEND")["scur"] == "0")

    def _close_connections(self):
        while self._connections:
            self._connections.pop().close()


def gateway_of(connection):
    connection.sendall(b"NAME\r\n")
    return connection.recv(100).decode()


def all_at(name):
    return [name] * len(WORKERS)


@pytest.fixture
def balancer(tmp_path):
    with ExitStack() as stack:
        yield Balancer(stack, tmp_path)


def test_workers_are_spread_by_address_and_caches_by_connection(balancer):
    first = balancer.connect()

    assert set(first) == set(NAMES)
    assert balancer.connect(WORKERS[::-1]) == first[::-1]
    assert set(balancer.connect(4 * WORKERS[:1], "redis")) == set(NAMES)


def test_workers_that_have_moved_stay_when_their_gateway_returns(balancer):
    first = balancer.connect()
    balancer.gateways["n2"].stop()
    balancer.disconnect()
    assert balancer.connect() == all_at("n1")  # before the check has noticed the stop
    balancer.wait_for("DOWN", "n2")

    balancer.gateways["n2"].start()
    balancer.wait_for("UP", "n2")
    assert balancer.connect() == all_at("n1")
    balancer.wait_for_expiry()
    assert balancer.connect() == all_at("n1")

    balancer.disconnect()
    assert balancer.connect() == first


def test_workers_leave_a_gateway_that_refuses_them_although_old_connections_remain(balancer):
    assert "n2" in balancer.connect()
    balancer.gateways["n2"].stop()
    balancer.wait_for("DOWN", "n2")
    assert balancer.connect() == all_at("n1")

    balancer.gateways["n2"].start()
    balancer.wait_for("UP", "n2")
    assert balancer.connect() == all_at("n1")


@pytest.mark.parametrize("failing", [["n2"], NAMES], ids=["cut off", "outage"])
def test_connected_workers_stay_with_a_gateway_that_fails_the_check(balancer, failing):
    first = balancer.connect()

    balancer.set_majority(False, *failing)
    assert balancer.connect() == first
    for name in failing:
        balancer.set_majority(True, name)
        assert balancer.connect() == first
    assert balancer.ask_again() == first * (2 + len(failing))


def test_restarted_workers_avoid_a_gateway_that_hangs(balancer):
    assert "n2" in balancer.connect()
    balancer.gateways["n2"].closes_connections = False
    balancer.set_majority(False, "n2")

    balancer.disconnect()
    assert balancer.connect() == all_at("n1")


def test_workers_that_start_in_an_outage_keep_their_gateway_until_they_disconnect(balancer):
    balancer.set_majority(False, *NAMES)
    assert balancer.connect() == all_at("n1")

    balancer.set_majority(True, "n2")
    assert balancer.connect() == all_at("n1")

    balancer.disconnect()
    assert balancer.connect() == all_at("n2")
