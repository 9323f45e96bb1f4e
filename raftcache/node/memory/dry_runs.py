"""Caches the result of the last dry run, which measures a write's memory without applying it.

A dry run of a large write can take so long that the client retries meanwhile. If each retry needed
its own dry run, the retries would arrive faster than the leader can refuse them.
"""

from raftcache.store.apply.dry_run import Effect
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import IdempotentBatch, IdempotentCommand, Part


class DryRuns:
    """Reuses the dry run of an exactly-once write for its retries, as long as no key changes."""

    def __init__(self) -> None:
        self._inputs: object = None
        self._effect = Effect(0, {})

    def effect_of(self, command: Part, store: StateMachine) -> Effect:
        """Return how a write would change the memory usage if it were applied next."""
        if type(command) not in {IdempotentCommand, IdempotentBatch}:
            return store.dry_run(command)
        inputs = (command, store.keyspace.store_rev, store.data_bytes)
        if inputs != self._inputs:
            self._inputs, self._effect = inputs, store.dry_run(command)
        return self._effect
