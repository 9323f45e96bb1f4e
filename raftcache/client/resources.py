"""Base classes for objects that own connections."""

from types import TracebackType
from typing import NoReturn, Self, SupportsIndex


class NotCopyable:
    """Raises an error with advice if it is copied, pickled or passed to another process."""

    def _advice(self) -> str:
        """Return what the user should do instead."""
        raise NotImplementedError

    def __reduce_ex__(self, protocol: SupportsIndex) -> NoReturn:
        """Raise a TypeError. Both ``copy`` and ``pickle`` call this method."""
        raise TypeError(
            f"{type(self).__name__} objects can't be copied, pickled or passed to another process:"
            f" {self._advice()}"
        )


class Closeable(NotCopyable):
    """Is closed at the end of its ``with`` block."""

    def close(self) -> None:
        """Close all connections."""
        raise NotImplementedError

    def __enter__(self) -> Self:
        """Return the object itself."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the object."""
        self.close()
