"""Redis with Sentinel: a primary that can be cut off, two replicas and three Sentinels.

A primary opens no connections itself. So replicas and Sentinels reach it through a relay, and a cut
is a relay that passes nothing on. Clients connect to it directly.
"""

import select
import socket
import socketserver
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from .redis import HOST, SYNC_EVERY_WRITE, Redis
from .system import free_ports

WAIT_SECONDS_MAX: Final = 60.0
_NAME: Final = "primary"


def connect(port: int) -> Any:
    """Return a client that never retries."""
    return redis.Redis(HOST, port, retry=Retry(NoBackoff(), 0), socket_timeout=10, protocol=2)


class _Relay(socketserver.ThreadingTCPServer):
    """Passes connections on to a port while ``is_open`` is set."""

    daemon_threads = True

    def __init__(self, target: int) -> None:
        super().__init__((HOST, 0), socketserver.BaseRequestHandler)
        self.port = self.server_address[1]
        self.is_open = threading.Event()
        self.is_open.set()
        self._target = target
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: Any, _address: Any) -> None:
        with suppress(OSError), socket.create_connection((HOST, self._target)) as server:
            other = {request: server, server: request}
            while True:
                for source in select.select(other, (), ())[0]:
                    data = source.recv(65_536)
                    self.is_open.wait()
                    if not data:
                        return
                    other[source].sendall(data)


class RedisWithSentinel(Redis):
    """Three Redis servers and three Sentinels.

    The primary accepts writes only while at least ``replicas`` replicas are up to date.
    """

    def __init__(self, down_after: float, replicas: int) -> None:
        super().__init__("redis with Sentinel", "fsync")
        self._down_after_ms = round(down_after * 1_000)
        self._replicas = replicas

    def start(self) -> None:
        """Start all processes. Wait until the replicas are in sync and known to all Sentinels."""
        ports = free_ports(6)
        self._first, *replicas = servers = ports[:3]
        self._relay = relay = _Relay(self._first)
        self.relay_and_primary_ports = relay.port, self._first
        self.sentinel_ports = ports[3:]
        for port in servers:
            self._start_server(
                port,
                f"{SYNC_EVERY_WRITE}repl-diskless-sync-delay 0\n"
                f"min-replicas-to-write {self._replicas}\nmin-replicas-max-lag 1\n"
                + (f"replicaof {HOST} {relay.port}\n" if port in replicas else ""),
            )
        self._wait(lambda: all(_follows(port) for port in replicas))
        for port in self.sentinel_ports:
            self._start_server(
                port,
                f"sentinel monitor {_NAME} {HOST} {relay.port} 2\n"
                f"sentinel down-after-milliseconds {_NAME} {self._down_after_ms}\n"
                f"sentinel failover-timeout {_NAME} {self._down_after_ms * 2}\n",
                "--sentinel",
            )
        self._sentinels = list(map(connect, self.sentinel_ports))
        self._wait(lambda: all(map(_knows_all, self._sentinels)))

    def primary_port(self) -> int:
        """Ask a Sentinel where clients shall write."""
        port: int = self._sentinels[0].sentinel_master(_NAME)["port"]
        return self._first if port == self._relay.port else port

    def kill(self) -> None:
        """Kill the first primary."""
        self.processes[0].kill()

    def cut(self) -> None:
        """Cut the first primary off from replicas and Sentinels."""
        self._relay.is_open.clear()

    def heal(self) -> None:
        """Heal the partition. After a failover, wait until the old primary is a replica."""
        self._relay.is_open.set()
        self._wait(lambda: self.primary_port() == self._first or _follows(self._first))

    def stop(self) -> None:
        """End the processes and the relay."""
        super().stop()
        self._relay.is_open.set()
        self._relay.shutdown()
        self._relay.server_close()

    def _wait(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while time.monotonic() < deadline:
            with suppress(redis.RedisError):
                if condition():
                    return
            time.sleep(0.05)
        raise SystemExit(f"{self.name}: the servers do not agree after {WAIT_SECONDS_MAX:g} s")


def _follows(port: int) -> bool:
    return bool(connect(port).info("replication").get("master_link_status") == "up")


def _knows_all(sentinel: Any) -> bool:
    primary = sentinel.sentinel_master(_NAME)
    return bool(primary["num-slaves"] == primary["num-other-sentinels"] == 2)
