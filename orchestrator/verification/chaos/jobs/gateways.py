"""Redis gateways as processes of their own, in front of a cluster."""

import time
import zlib
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

import msgspec

from raftcache.errors import RequestError
from raftcache.gateway.settings import SETTINGS_FORMAT, Address, NodeAddress, Settings
from raftcache.operations import REDIS_PREFIXES

from ....errors import BadConfiguration, TryAgain
from ....hosting.processes.ports import reserve_ports
from ..injection.process_pool import ProcessPool
from ..load.redis_connection import RedisConnection
from ..scenario import JOB_DATABASE

GATEWAYS: Final = ("first-gateway", "second-gateway")
PROGRAM: Final = ("-m", "raftcache.gateway")
ANSWER_S: Final = 60.0
"""How long a gateway may take to start, to answer or to stop."""
_POLL_S: Final = 0.1
_HOST: Final = "127.0.0.1"


class Gateways(ProcessPool):
    """Gateways by name. Their settings and logs are in ``logs``."""

    def __init__(
        self, endpoints: Mapping[str, str], logs: Path, names: Sequence[str] = GATEWAYS
    ) -> None:
        programs = {name: (*PROGRAM, str(logs / f"{name}.json")) for name in names}
        super().__init__(programs, logs, logs / "gateways.log")
        self._nodes = [NodeAddress(*node) for node in endpoints.items()]
        self._ports = ExitStack()
        self.addresses: dict[str, str] = {}
        """The Redis address of each gateway, which is assigned at the first start."""

    def start(self) -> None:
        """Start all gateways, and wait until they answer."""
        if not self.addresses:
            self._configure()
        deadline = time.monotonic() + ANSWER_S
        for name in self._programs:
            self.restore(name)
        while not self._answer():
            if self.has_failed() or time.monotonic() > deadline:
                raise TryAgain(f"the gateways do not answer; their logs are in {self._logs}")
            time.sleep(_POLL_S)

    def restart(self) -> None:
        """Stop all gateways in an orderly way, and start them again."""
        for name in self._programs:
            self.terminate(name, ANSWER_S)
        self.start()

    def connect(self, name: str, database: int, seconds: float = ANSWER_S) -> RedisConnection:
        """Return a connection to a gateway. It opens with its first command."""
        return RedisConnection(self.addresses[name], seconds, database)

    def close(self) -> None:
        """Kill the gateways, and release their ports."""
        self.stop()
        self._ports.close()

    def _configure(self) -> None:
        offsets = range(1, len(self._programs) + 1)
        ports = reserve_ports(_HOST, offsets, start=zlib.crc32(bytes(self._logs)))
        if ports is None:
            raise BadConfiguration("found no free range of ports on this host")
        self._ports.callback(ports.close)
        self._logs.mkdir(exist_ok=True)
        for port, name in enumerate(self._programs, ports.base + 1):
            settings = Settings(
                format=SETTINGS_FORMAT,
                cluster="",
                host=_HOST,
                port=None,
                nodes=self._nodes,
                redis=Address(_HOST, port),
                never_evict=[REDIS_PREFIXES[JOB_DATABASE].decode()],
            )
            (self._logs / f"{name}.json").write_bytes(msgspec.json.encode(settings))
            self.addresses[name] = f"{_HOST}:{port}"

    def _answer(self) -> bool:
        try:
            for name in self._programs:
                with closing(self.connect(name, 0)) as connection:
                    connection.send(("PING",))
        except RequestError:
            return False
        return True
