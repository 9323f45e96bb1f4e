"""A set of weak references that threads can share."""

import weakref
from collections.abc import Iterator
from typing import Generic, TypeVar

T = TypeVar("T")


class SharedWeakSet(Generic[T]):
    """A weak set that, unlike ``weakref.WeakSet``, can be iterated while a thread adds to it.

    It needs no lock, so signal handlers and destructors can use it, too.
    """

    def __init__(self) -> None:
        self._references: set[weakref.ref[T]] = set()

    def add(self, item: T) -> None:
        """Add an object, until it is garbage-collected."""
        self._references.add(weakref.ref(item, self._references.discard))

    def __iter__(self) -> Iterator[T]:
        """Yield the objects that were added before, and still exist."""
        items = [reference() for reference in self._references.copy()]
        return (item for item in items if item is not None)
