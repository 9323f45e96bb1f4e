"""The Redis gateways of a run, and the base of their clients."""

import time
import zlib
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

import msgspec

from orchestrator.errors import BadConfiguration, TryAgain
from orchestrator.hosting.processes.ports import reserve_ports
from orchestrator.verification.chaos.job_load import GATEWAYS, PROGRAM
from orchestrator.verification.chaos.process_pool import ProcessPool
from orchestrator.verification.chaos.redis_connection import RedisConnection
from raftcache.errors import RequestError
from raftcache.gateway.settings import SETTINGS_FORMAT, Address, NodeAddress, Settings

from .clients import PATIENCE_SECONDS, PAUSE_SECONDS, Worker
from .findings import Findings

_HOST = "127.0.0.1"


class Gateways(ProcessPool):
    """Two processes, which no fault affects."""

    def __init__(self, endpoints: Mapping[str, str], logs: Path) -> None:
        files = {name: logs / f"{name}.json" for name in GATEWAYS}
        programs = {name: (*PROGRAM, str(file)) for name, file in files.items()}
        super().__init__(programs, logs, logs / "gateways.log")
        ports = reserve_ports(_HOST, range(1, len(files) + 1), start=zlib.crc32(bytes(logs)))
        if ports is None:
            raise BadConfiguration("found no free range of ports on this host")
        self._reservation = ports
        self._ports = {name: port for port, name in enumerate(files, ports.base + 1)}
        for name, file in files.items():
            settings = Settings(
                format=SETTINGS_FORMAT,
                cluster="",
                host=_HOST,
                port=None,
                nodes=[NodeAddress(*node) for node in endpoints.items()],
                redis=Address(_HOST, self._ports[name]),
            )
            file.write_bytes(msgspec.json.encode(settings))

    def start(self) -> None:
        """Start all gateways, and wait until they answer."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        for name in GATEWAYS:
            self.restore(name)
        while not self._answer():
            if self.has_failed() or time.monotonic() > deadline:
                raise TryAgain(f"the gateways do not answer; their logs are in {self._logs}")
            time.sleep(PAUSE_SECONDS)

    def restart(self) -> None:
        """Stop all gateways in an orderly way, and start them again."""
        for name in GATEWAYS:
            self.terminate(name, PATIENCE_SECONDS)
        self.start()

    def connect(self, name: str, database: int) -> RedisConnection:
        """Return a connection to a gateway. It opens with its first command."""
        return RedisConnection(f"{_HOST}:{self._ports[name]}", PATIENCE_SECONDS, database)

    def close(self) -> None:
        """Kill the gateways, and release their ports."""
        self.stop()
        self._reservation.close()

    def _answer(self) -> bool:
        try:
            for name in GATEWAYS:
                with closing(self.connect(name, 0)) as connection:
                    connection.send(("PING",))
        except RequestError:
            return False
        return True


class RedisWorker(Worker):
    """A worker with a connection to a gateway."""

    def __init__(self, connection: RedisConnection, findings: Findings) -> None:
        super().__init__(findings)
        self.connection = connection

    def on_error(self, error: Exception) -> None:
        """Also report the error replies that no fault explains."""
        super().on_error(error)
        self._check_replies()

    def close(self) -> None:
        """Close the connection."""
        self.connection.close()
        self._check_replies()

    def _check_replies(self) -> None:
        for reply in self.connection.errors:
            if not reply.startswith(("UNAVAILABLE", "UNCERTAIN")):
                self.report(f"a {type(self).__name__} got the reply {reply}")
