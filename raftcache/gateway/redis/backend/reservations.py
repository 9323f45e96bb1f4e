"""Keeps chunked commands from overwriting later writes at the same gateway.

A chunked command reserves its keys when it begins, and releases each key once its chunk is applied.
A later write to a reserved key waits for the release, and moves the key into the next chunk. The
write therefore waits for about two commits, however large the command is. A large transaction
reserves whole databases.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any

from raftcache.client.raw import Operation
from raftcache.gateway.redis.commands.effects import flattened, has_writes, keys_of, prefixes_of

from .context import CommandContext


class Reservation:
    """The keys that one chunked command has yet to write."""

    def __init__(self, pending: dict[bytes, Any], prefixes: tuple[bytes, ...] = ()) -> None:
        self.prefixes = prefixes
        """The databases in which all keys are reserved."""
        self.pending = pending
        """The unwritten keys in write order, each with the data that the command needs for it."""
        self.is_in_order = True
        """Whether no key was moved ahead."""
        self._is_suspended = False
        self._urgent: dict[bytes, None] = {}
        self._has_changed = asyncio.Event()

    def next_keys(self) -> Iterator[bytes]:
        """Return the pending keys, beginning with the keys that other commands wait for."""
        urgent = self._urgent = {key: None for key in self._urgent if key in self.pending}
        return chain(urgent, (key for key in self.pending if key not in urgent))

    def replace(self, pending: dict[bytes, Any], first: Iterable[bytes] = ()) -> None:
        """Reserve only these keys from now on, and begin with ``first``."""
        self.pending = pending
        self.prefixes = ()
        self._urgent = dict.fromkeys(first) | self._urgent
        self.release([])

    def release(self, keys: Iterable[bytes]) -> None:
        """Let later writes of these keys proceed."""
        for key in keys:
            del self.pending[key]
        self._has_changed.set()
        self._has_changed = asyncio.Event()

    @contextlib.contextmanager
    def suspended(self) -> Iterator[None]:
        """Let all later writes proceed within the block."""
        self._is_suspended = True
        self.release([])
        try:
            yield
        finally:
            self._is_suspended = False

    def covers(self, keys: set[bytes], prefixes: tuple[bytes, ...]) -> bool:
        """Return whether this reservation includes any of ``keys``, or a key under ``prefixes``."""
        if self._is_suspended:
            return False
        if self.prefixes and any(name.startswith(self.prefixes) for name in (*keys, *prefixes)):
            return True
        if not self.pending.keys().isdisjoint(keys):
            return True
        return bool(prefixes) and any(key.startswith(prefixes) for key in self.pending)

    async def wait(self, keys: set[bytes], prefixes: tuple[bytes, ...]) -> None:
        """Wait until none of these keys and prefixes is reserved."""
        while self.covers(keys, prefixes):
            if urgent := self.pending.keys() & keys:
                self._urgent |= dict.fromkeys(urgent)
                self.is_in_order = False
            await self._has_changed.wait()


class Reservations(dict[CommandContext, Reservation]):
    """The key reservations of a gateway, oldest first.

    The dict is indexed by each command's context, which identifies the command.
    """

    @contextlib.contextmanager
    def reserve(
        self, pending: dict[bytes, Any], owner: CommandContext, prefixes: tuple[bytes, ...] = ()
    ) -> Iterator[Reservation]:
        """Reserve keys for a command. Its own writes wait only for earlier reservations.

        A command that has a reservation keeps its place, and only adds the ``prefixes``.
        """
        if (pending or prefixes) and not owner.is_abandoned:
            owner.sender = None
        if reservation := self.get(owner):
            reservation.prefixes += prefixes
            yield reservation
            return
        reservation = self[owner] = Reservation(pending, prefixes)
        try:
            yield reservation
        finally:
            del self[owner]
            reservation.replace({})

    def blocking(self, operations: list[Operation], owner: CommandContext) -> list[Reservation]:
        """Return the reservations that the operations of a command have to wait for."""
        earlier = []
        for other, reservation in self.items():
            if other is owner:
                break
            earlier.append(reservation)
        return covering(earlier, operations)


def covering(reservations: list[Reservation], operations: list[Operation]) -> list[Reservation]:
    """Return the reservations that delay operations. Reads and ``WATCH`` never wait."""
    if not (reservations and has_writes(operations)):
        return []
    if all(operation["op"] in ("mark", "group") for operation in flattened(operations)):
        return []
    keys, prefixes = set(keys_of(operations)), prefixes_of(operations)
    return [reservation for reservation in reservations if reservation.covers(keys, prefixes)]
