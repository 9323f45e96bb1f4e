"""The keys that must not be evicted for the entry that is being built."""

from collections.abc import Collection, Container

from .staged_keys import StagedKeys


class KeptKeys:
    """A union of collections of keys. They are not copied, because each may be large."""

    def __init__(self, *parts: Container[bytes]) -> None:
        self._parts = list(parts)
        self.staged: list[StagedKeys] = []
        """The transactions whose staged keys are among the parts."""

    def __contains__(self, key: bytes) -> bool:
        """Return whether a key is kept."""
        for part in self._parts:  # noqa: SIM110 (a generator would double the time)
            if key in part:
                return True
        return False

    def add(self, keys: Collection[bytes]) -> None:
        """Also keep these keys."""
        if keys:
            self._parts.append(keys)

    def add_staged(self, staged: StagedKeys | None) -> None:
        """Also keep the keys that a transaction has staged."""
        if staged is not None:
            self._parts.append(staged.transaction.staged)
            self.staged.append(staged)
