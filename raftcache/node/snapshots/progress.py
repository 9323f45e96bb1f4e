"""How far the work on a snapshot is, as ``status`` reports it."""

from typing import Literal

import msgspec


class SnapshotProgress(msgspec.Struct, frozen=True):
    """A snapshot that a node writes, receives from its leader, or loads into memory."""

    step: Literal["writing", "receiving", "loading"]
    bytes: int
    size_bytes: int | None = None
    """The length of the file; None while it is written."""
