"""Clients that write to a cluster, and a check of the data against their replies.

Each writes its own keys, and increments a shared counter. In the end, acknowledged writes must be
stored, refused ones must not, and those with an unknown outcome may have taken effect once.
"""

import threading
import time
from collections.abc import Callable, Sequence

from raftcache.client import Client, DefiniteError, IndefiniteError, RequestError
from tests.support.waiting import BOUND_S, wait_until

from .threads import ClientThreads

CALL_TIMEOUT_S = 5.0
PAUSE_S = 0.005


class Writer:
    """One client in a closed loop; its lists are read once it has ended."""

    def __init__(self, endpoints: Sequence[str], name: str, counter: str, timeout_s: float) -> None:
        self.name = name
        self._timeout_s = timeout_s
        self._endpoints = endpoints
        self.counter = counter
        self.acknowledged: dict[str, int] = {}
        """Key to the number that was written to it."""
        self.refused: set[str] = set()
        self.unknown: set[str] = set()
        self.counted: list[int] = []
        """What each acknowledged ``incr`` has returned."""
        self.counted_unknown = 0
        self.register = f"r/{name}/0"
        self.register_value: bytes | None = None
        """The value of the register, which only this client writes."""
        self.successes: list[float] = []
        """When each acknowledged write began."""
        self.stale_reads: list[str] = []

    def run(self, stopping: threading.Event) -> None:
        with Client(self._endpoints, timeout=self._timeout_s, exactly_once=False) as client:
            number = 0
            while not stopping.wait(PAUSE_S):
                number += 1
                self._set_new_key(client, number)
                self._count(client)
                self._write_register(client, number)
                self._read_register(client)

    def _set_new_key(self, client: Client, number: int) -> None:
        key = f"w/{self.name}/{number}"
        outcome = self._mutate(lambda: client.set(key, str(number)))
        if outcome is None:
            self.unknown.add(key)
        elif outcome < 0:
            self.refused.add(key)
        else:
            self.acknowledged[key] = number

    def _count(self, client: Client) -> None:
        outcome = self._mutate(lambda: client.incr(self.counter))
        if outcome is None:
            self.counted_unknown += 1
        elif outcome > 0:
            self.counted.append(outcome)

    def _write_register(self, client: Client, number: int) -> None:
        value = str(number).encode()
        outcome = self._mutate(lambda: client.set(self.register, value))
        if outcome is None:
            # The write may still take effect after later ones, so continue with a new register.
            self.register, self.register_value = f"r/{self.name}/{number}", None
        elif outcome > 0:
            self.register_value = value

    def _read_register(self, client: Client) -> None:
        try:
            found = client.get(self.register)
        except RequestError:  # A read may time out.
            return
        if found != self.register_value:
            self.stale_reads.append(f"{self.register}: {found!r}, not {self.register_value!r}")

    def _mutate(self, call: Callable[[], int]) -> int | None:
        """Return the result, -1 if the write was refused, or None if its outcome is unknown."""
        begun = time.monotonic()
        try:
            result = call()
        except DefiniteError:
            return -1
        except IndefiniteError:
            return None
        self.successes.append(begun)
        return result


class Load(ClientThreads):
    """Several writers at once; leaving the ``with`` block stops them."""

    def __init__(
        self,
        endpoints: Sequence[str],
        name: str,
        *,
        writers: int = 4,
        timeout_s: float = CALL_TIMEOUT_S,
    ) -> None:
        self._endpoints = endpoints
        self.writers = [
            Writer(endpoints, f"{name}-{number}", f"hits/{name}", timeout_s)
            for number in range(writers)
        ]
        super().__init__(writer.run for writer in self.writers)

    def wait_for_success(self) -> None:
        """Wait until a write that begins after this call is acknowledged."""
        now = time.monotonic()
        wait_until(
            lambda: any(one.successes and one.successes[-1] > now for one in self.writers),
            "an acknowledged write",
        )

    def verify(self) -> None:
        """Check the data against the replies. The writers must have stopped."""
        with Client(self._endpoints, timeout=BOUND_S) as client:
            for writer in self.writers:
                self._verify_writer(client, writer)
            self._verify_counter(client)

    def summary(self) -> str:
        acknowledged = sum(len(writer.successes) for writer in self.writers)
        unknown = sum(len(writer.unknown) + writer.counted_unknown for writer in self.writers)
        refused = sum(len(writer.refused) for writer in self.writers)
        return f"{acknowledged} acknowledged, {unknown} unknown, {refused} refused"

    def _verify_writer(self, client: Client, writer: Writer) -> None:
        assert writer.stale_reads == []
        found = {item.key.decode(): int(item.value) for item in client.items(f"w/{writer.name}/")}
        lost = writer.acknowledged.keys() - found.keys()
        assert not lost, f"acknowledged and lost: {sorted(lost)[:10]} of {self.summary()}"
        applied = writer.refused & found.keys()
        assert not applied, f"refused, but stored: {sorted(applied)[:10]}"
        unexpected = found.keys() - writer.acknowledged.keys() - writer.unknown
        assert not unexpected, f"stored, but never written: {sorted(unexpected)[:10]}"
        for key, number in writer.acknowledged.items():
            assert found[key] == number, key
        assert client.get(writer.register) == writer.register_value, writer.register

    def _verify_counter(self, client: Client) -> None:
        counted = [value for writer in self.writers for value in writer.counted]
        unknown = sum(writer.counted_unknown for writer in self.writers)
        assert len(counted) == len(set(counted)), "two increments returned the same number"
        total = int(client.get(self.writers[0].counter) or 0)
        assert len(counted) <= total <= len(counted) + unknown, (
            f"{len(counted)} increments were acknowledged and {unknown} are unknown, "
            f"but the counter is at {total}"
        )
