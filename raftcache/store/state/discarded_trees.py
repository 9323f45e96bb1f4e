"""Frees the trees of large collections in steps, so that a node sends heartbeats meanwhile.

Freeing a gigabyte of pages at once takes more than a tenth of a second.
"""

from typing import Final

from ...common.progress import report_progress
from ..collections.tree import Branch, Node
from ..collections.values import Collection

STEP_BYTES: Final = 1024 * 1024
"""A part of a tree of this size is freed at once."""


class DiscardedTrees:
    """Keeps trees that the store no longer has until the end of the log entry."""

    def __init__(self) -> None:
        self.nodes: list[Node] = []

    def add(self, value: object) -> None:
        """Take over the trees of a value, if it is a collection."""
        if isinstance(value, Collection):
            self.nodes += value.trees

    def free(self) -> None:
        """Release all trees. Nodes that are shared with other trees stay in memory."""
        nodes = self.nodes
        while nodes:
            node = nodes.pop()
            if isinstance(node, Branch) and node.size > STEP_BYTES:
                nodes += node.children
            report_progress()
