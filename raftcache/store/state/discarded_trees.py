"""Frees the trees of large collections in steps, so that a node sends heartbeats meanwhile.

Freeing a gigabyte of pages at once takes more than a tenth of a second.
"""

from typing import Final

from raftcache.common.process.progress import report_progress
from raftcache.store.collections.tree import Branch, Node
from raftcache.store.collections.values import Collection

STEP_BYTES: Final = 1024 * 1024
"""A subtree of up to this size is freed in one step."""


class DiscardedTrees:
    """Keeps the trees of removed collections alive until the current log entry is applied."""

    def __init__(self) -> None:
        self.nodes: list[Node] = []

    def add(self, value: object) -> None:
        """Keep a removed collection's trees, to free them later. Other values are ignored."""
        if isinstance(value, Collection):
            self.nodes += value.trees

    def free(self) -> None:
        """Release all trees. Subtrees that are shared with live trees stay in memory."""
        nodes = self.nodes
        while nodes:
            node = nodes.pop()
            if isinstance(node, Branch) and node.size > STEP_BYTES:
                nodes += node.children
            report_progress()
