"""HAProxy with the manual's configuration, in front of two stand-ins for gateways."""

import csv
import re
import signal
import socket
import ssl
import subprocess
from contextlib import suppress
from itertools import product
from socketserver import ThreadingTCPServer
from threading import Event, Thread

from .certificates import make_certificate, trusting
from .pages import programs
from .paths import ROOT
from .programs import system_daemon
from .waiting import BOUND_S, wait_until

PAGE = ROOT / "docs/guides/redis.md"
NAMES = ("n1", "n2")
WORKERS = [f"127.0.0.{number}" for number in range(2, 14)]
FILLING = b" " * 16_000 + b"\r\n"
FASTER = {
    "check-ssl ca-file cache.pem": "check-ssl ca-file cache.pem fastinter 200ms downinter 200ms",
    "fastinter 4s": "fastinter 200ms downinter 200ms",
    "timeout connect 15s": "timeout connect 5s",
    "srvtcpka-idle 3s": "srvtcpka-idle 1s",
    "srvtcpka-intvl 3s": "srvtcpka-intvl 1s",
}
"""Changes of the manual's configuration that shorten all tests."""
WITHOUT_RELOAD = {"inspect-delay 2s": "inspect-delay 10ms"}
"""A further change for tests without a reload: HAProxy has no tables to wait for."""


def _reserve_port(address):
    """Return a socket that keeps a port for listeners with ``SO_REUSEPORT``."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    reserved.bind((address, 0))
    return reserved


class Gateway:
    """Stands in for a gateway: it answers the manual's check, and tells clients its name."""

    def __init__(self, name, tls, address="127.0.0.1"):
        self.name, self.has_majority, self.closes_connections = name, True, True
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(tls.certificate, tls.key)
        self._reserved = _reserve_port(address)  # for the time in which the gateway is stopped
        self.address = self._reserved.getsockname()
        self.reads = Event()
        """While this is clear, a connection is not read after the command WAIT."""
        self.checks = 0
        self.start()

    def start(self):
        self._server = server = ThreadingTCPServer(self.address, self._serve, False)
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
        self.reads.set()
        self.stop()
        self._reserved.close()

    def _serve(self, plain, *_):
        with (
            suppress(OSError),
            self._tls.wrap_socket(plain, server_side=True) as connection,
            connection.makefile("rb") as lines,
        ):
            with suppress(OSError):
                has_selected = False
                for line in lines:
                    has_selected |= line.startswith(b"SELECT ")
                    connection.sendall(self._reply(line.strip(), has_selected))
            if not self.closes_connections:
                self._stopped.wait()

    def _reply(self, command, has_selected):
        match command:
            case b"PING":
                self.checks += 1
                assert has_selected, "this PING would wait through an outage"
                return b"+PONG\r\n" if self.has_majority else b"-UNAVAILABLE\r\n"
            case b"AUTH TOKEN" | b"SELECT 0":
                return b"+OK\r\n"
            case b"WAIT":
                self.reads.wait()
        return self.name.encode() if command == b"NAME" else b""


class Balancer:
    """HAProxy with the manual's two listeners, and the connections of its clients."""

    def __init__(self, stack, folder, changes, make_gateway=Gateway):
        tls = make_certificate(folder, "cache")
        self.gateways = {name: make_gateway(name, tls) for name in NAMES}
        for gateway in self.gateways.values():
            stack.callback(gateway.close)
        self._tls, self.connections = trusting(tls), []
        self._listeners = {
            name: stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            for name in ("redis", "jobs", "stats")
        }
        self._peer = stack.enter_context(_reserve_port("127.0.0.1"))
        (folder / "haproxy.cfg").write_text(self._configuration(changes))
        self._master = stack.enter_context(
            subprocess.Popen(
                [system_daemon("haproxy"), "-W", "-db", "-n", "200", "-f", "haproxy.cfg"],
                cwd=folder,
                pass_fds=[listener.fileno() for listener in self._listeners.values()],
            )
        )
        stack.callback(self._master.terminate)
        stack.callback(self._close_connections)
        self.wait_for_first_checks()

    def wait_for_first_checks(self):
        """Wait until a single failed check no longer marks a gateway as down."""
        wait_until(lambda: {self._row("redis", name)["check_status"] for name in NAMES} == {"L7OK"})
        wait_until(lambda: {self._row("jobs", name)["check_status"] for name in NAMES} == {"L4OK"})

    def reload(self):
        """Do what ``systemctl reload haproxy`` does, and wait until the new process accepts."""
        old = self._pid()
        self._master.send_signal(signal.SIGUSR2)
        wait_until(lambda: self._pid() not in (old, None))

    def _pid(self):
        with suppress(ConnectionError):
            return re.search(r"^Pid: (\d+)|\Z", self._show("info"), re.MULTILINE)[1]

    def _configuration(self, changes):
        text = "\n".join(programs(PAGE, "text"))
        files = {name: f"fd@{listener.fileno()}" for name, listener in self._listeners.items()}
        gateways = self.gateways.values()
        changes = {
            ":6379": files["redis"],
            ":6380": files["jobs"],
            ":6381": f":{self._peer.getsockname()[1]}",
            **{f"{it.name}.example:7479": "{}:{}".format(*it.address) for it in gateways},
            **FASTER,
            **changes,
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
        self.connections.pop().close()
        wait_until(lambda: source not in self._show("table jobs"))

    def status(self, listener, server):
        return self._row(listener, server)["status"]

    def wait_for(self, status, *names, listeners=("redis", "jobs")):
        servers = list(product(listeners, names))
        wait_until(lambda: all(self.status(*server) == status for server in servers))

    def set_majority(self, has_majority, *names):
        for name in names:
            self.gateways[name].has_majority = has_majority
        self.wait_for("UP" if has_majority else "DOWN", *names, listeners=["redis"])

    def connect(self, sources=WORKERS, listener="jobs"):
        """Open one more connection from each address; return the gateways that they reach."""
        address, opened = self._listeners[listener].getsockname(), []
        for source in sources:
            plain = socket.create_connection(address, BOUND_S, (source, 0))
            opened.append(self._tls.wrap_socket(plain, do_handshake_on_connect=False))
        self.connections += opened
        return [gateway_of(connection) for connection in opened]

    def ask_again(self):
        """Return the gateways of all open connections."""
        return [gateway_of(connection) for connection in self.connections]

    def disconnect(self):
        self._close_connections()
        wait_until(lambda: self._row("jobs", "FRONTEND")["scur"] == "0")

    def _close_connections(self):
        while self.connections:
            self.connections.pop().close()


def gateway_of(connection):
    connection.sendall(b"NAME\r\n")
    return connection.recv(100).decode()


def all_at(name):
    return [name] * len(WORKERS)


def fill(connection):
    """Send commands that the gateway does not read, until all buffers on the way are full."""
    connection.sendall(b"WAIT\r\n")
    connection.settimeout(0.5)
    with suppress(TimeoutError):
        while True:
            connection.send(FILLING)
    connection.settimeout(BOUND_S)
