"""Decides on whose promises a leader relies for its read lease (``raft/lease.py``).

Each frame names the clock of its sender.
"""

from collections.abc import Callable
from hashlib import blake2b
from secrets import token_hex
from typing import NamedTuple

from raftcache.common.text.names import name_of
from raftcache.node.context import NodeContext
from raftcache.raft import lease
from raftcache.raft.types import ServerId
from raftcache.settings import ReadLease
from raftcache.status import ReadLeaseUse

NO_CLOCK = 0
"""The clock ID of a node that has named no clock, and so is not known to honour read leases."""


class LeaseSetup(NamedTuple):
    """The setting ``raft.read_lease``, and the clock that measures leases."""

    mode: ReadLease
    clock_id: int
    now_us: Callable[[], int]


def clock_id_of(boot_id: str, time_namespace: str, host: str) -> int:
    """Return a number that is equal for processes that certainly share a monotonic clock.

    The boot id alone does not prove that: copies of a running virtual machine have the same boot
    id, but other addresses, and the clock of a time namespace may stand still while the others run.
    """
    text = f"{boot_id or token_hex()} {time_namespace} {host}"
    return int.from_bytes(blake2b(text.encode(), digest_size=7).digest()) + 1


class LeasePolicy:
    """Knows the clocks of the peers, and tells Raft which of them the setting accepts."""

    def __init__(self, node: NodeContext, setup: LeaseSetup) -> None:
        self._raft = node.raft
        self._setup = setup
        self._clocks: dict[ServerId, int] = {}
        node.outbox.clock_id = setup.clock_id
        self.on_clock(node.server_id, setup.clock_id)

    def on_clock(self, source: ServerId, clock_id: int) -> None:
        """Record the clock in a frame, before Raft gets its messages.

        A node may return on another host, or without a clock.
        """
        if self._clocks.get(source) != clock_id:
            self._clocks[source] = clock_id
            accepted = frozenset(server for server in self._clocks if not self._objection(server))
            self._raft.rely_on_promises(accepted)

    def status(self) -> ReadLeaseUse | None:
        """Return whether this leader uses read leases, and if not, why; None on other nodes."""
        if not self._raft.is_leader:
            return None
        state = self._raft.state
        voters = filter(state.configuration.is_voter, state.configuration.everyone())
        reason = next(filter(None, map(self._objection, voters)), "")
        if not reason and state.lease.is_given_up:
            reason = "this leader has begun a transfer of its leadership in this term"
        return ReadLeaseUse(lease.is_allowed(state), reason)

    def _objection(self, server: ServerId) -> str:
        """Return why the promises of a server are not relied on; empty if they are."""
        mode = self._setup.mode
        clock_id = self._clocks.get(server, NO_CLOCK)
        if mode == "never":
            return "raft.read_lease is `never`"
        if clock_id == NO_CLOCK:
            return f"{name_of(server)} has not been heard yet"
        if mode == "same-host" and clock_id != self._setup.clock_id:
            return f"{name_of(server)} is not known to be on the same host"
        return ""
