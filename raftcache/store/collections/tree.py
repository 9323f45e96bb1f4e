"""An immutable B-tree over pages, in which an element is found by its rank or by its key.

The tree is copy-on-write: a change builds a new page and the branches above it, and shares
everything else with the old tree. All leaves have the same depth. Empty pages are dropped, but
pages are never merged. No result depends on the shape of the branches, so a tree that is rebuilt
from its pages is equivalent to the original.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final, TypeAlias

import msgspec

from raftcache.common.process.progress import report_progress, with_progress

from .actions import Wanted
from .pages import Gap, Page, Width, items_of, pages_with

CHILDREN_MAX = 32
_SINGLY_REPLACED_MAX: Final = 4
"""If more children change, adding up all children again is faster than adjusting the totals."""


class Branch(msgspec.Struct, frozen=True, gc=False):
    """An inner node with the totals of its children, and their counts and first keys."""

    count: int
    size: int
    digest: int
    first: bytes
    children: tuple["Node", ...]
    counts: tuple[int, ...]
    firsts: tuple[bytes, ...]


Node: TypeAlias = Branch | Page | Gap
Path: TypeAlias = list[tuple[Branch, int]]
"""The branches from the root to a leaf, each with the index of the child that leads there."""


class GapError(Exception):
    """An action on a partial copy needs the ``wanted`` pages. It has changed nothing."""

    def __init__(self, wanted: list[Wanted]) -> None:
        """Store the pages that must be fetched."""
        super().__init__("a partial copy of a collection lacks pages")
        self.wanted = wanted


def wanted_from(gap: Gap, start: int, stop: int) -> Wanted:
    """Return a request for part of a gap. ``start`` and ``stop`` are relative to the gap."""
    return Wanted(gap.tree, gap.start + start, gap.start + stop)


def leaf_at_rank(node: Node, rank: int) -> tuple[Path, Page | Gap, int]:
    """Return the path to the leaf with this rank, the leaf, and the rank of its first element."""
    path = []
    start = 0
    while isinstance(node, Branch):
        counts = node.counts
        index = 0
        if rank >= start + node.count - counts[-1]:
            index = len(counts) - 1
            start += node.count - counts[-1]
        while rank >= start + counts[index] and index + 1 < len(counts):
            start += counts[index]
            index += 1
        path.append((node, index))
        node = node.children[index]
    return path, node, start


def leaf_at_key(node: Node, key: bytes) -> tuple[Path, Page | Gap]:
    """Return the path to the leaf where a key belongs, and the leaf."""
    path = []
    while isinstance(node, Branch):
        index = bisect_right(node.firsts, key, 1) - 1
        path.append((node, index))
        node = node.children[index]
    return path, node


def first_rank(path: Path) -> int:
    """Return the rank of the first element of a path's leaf."""
    rank = 0
    for node, index in path:
        rank += sum(node.counts[:index])
    return rank


def page_at_rank(root: Node, rank: int) -> tuple[Path, Page, int]:
    """Return the same as :func:`leaf_at_rank`, or raise :class:`GapError`."""
    path, leaf, start = leaf_at_rank(root, rank)
    if isinstance(leaf, Gap):
        raise GapError([wanted_from(leaf, rank - start, rank - start + 1)])
    return path, leaf, start


def key_after(path: Path) -> bytes | None:
    """Return the first key of the leaf that follows a path's leaf, or None after the last leaf."""
    for branch, index in reversed(path):
        if index + 1 < len(branch.firsts):
            return branch.firsts[index + 1]
    return None


def replaced(path: Path, nodes: Sequence[Node]) -> Node | None:
    """Return a tree in which ``nodes`` replace the leaf at the end of ``path``."""
    for branch, index in reversed(path):
        if len(nodes) == 1:
            nodes = (_with_child(branch, index, nodes[0]),)
        else:
            nodes = _branches((*branch.children[:index], *nodes, *branch.children[index + 1 :]))
    return tree_of(nodes)


def with_page(path: Path, page: Page) -> Node:
    """Return the same as :func:`replaced`, for exactly one page."""
    node: Node = page
    for branch, index in reversed(path):
        node = _with_child(branch, index, node)
    return node


def with_children_replaced(branch: Branch, changes: dict[int, Sequence[Node]]) -> Sequence[Node]:
    """Return the branches in which other nodes replace the children at these ascending indexes."""
    if len(changes) <= _SINGLY_REPLACED_MAX:
        changed = branch
        for index, nodes in changes.items():
            if len(nodes) != 1:
                break
            changed = _with_child(changed, index, nodes[0])
        else:
            return (changed,)
    children = list(branch.children)
    for index, nodes in reversed(changes.items()):
        children[index : index + 1] = nodes
    return _branches(children)


def tree_of(nodes: Sequence[Node]) -> Node | None:
    """Build a tree over nodes of equal height. Return its root, or None if there are no nodes."""
    while len(nodes) > 1:
        nodes = _branches(nodes)
    root = nodes[0] if nodes else None
    while isinstance(root, Branch) and len(root.children) == 1:
        root = root.children[0]
    return root


def with_pages_replaced(root: Node, changes: dict[int, list[Page]]) -> Node | None:
    """Return the tree with other pages in place of the pages that begin at these ranks."""
    pending = sorted(changes.items(), reverse=True)
    return tree_of(_rebuilt(root, 0, pending)) if pending else root


def _rebuilt(node: Node, start: int, pending: list[tuple[int, list[Page]]]) -> Sequence[Node]:
    """Return the nodes that replace a subtree after some of its pages are replaced.

    ``start`` is the subtree's first rank. ``pending`` has pairs of (rank, new pages) with the
    lowest rank last. Each pair is popped when it is applied.
    """
    if not isinstance(node, Branch):
        return pending.pop()[1]
    children: list[Node] = []
    for child in node.children:
        is_changed = pending and pending[-1][0] < start + child.count
        children += _rebuilt(child, start, pending) if is_changed else (child,)
        start += child.count
    return _branches(children)


def leaves_of(node: Node | None, *, reverse: bool = False) -> Iterator[Page | Gap]:
    """Yield the leaves in order."""
    if isinstance(node, Branch):
        for child in reversed(node.children) if reverse else node.children:
            if isinstance(child, Branch):
                yield from leaves_of(child, reverse=reverse)
            else:
                yield child
    elif node is not None:
        yield node


def unshared_bytes(before: Node | None, after: Node | None) -> int:
    """Return the size of the pages of ``before`` that are not pages of ``after`` too.

    An equal copy of a page is another page. Shared subtrees are not visited.
    """
    if before is None or after is None:
        return 0 if before is None else before.size
    old, new = [before], [after]
    old_height, new_height = _height(before), _height(after)
    while old and new:
        if not (height := max(old_height, new_height)):
            old = _except(old, new)
            break
        if old_height == new_height:
            old, new = _except(old, new), _except(new, old)
        if old_height == height:
            old, old_height = _children(old), height - 1
        if new_height == height:
            new, new_height = _children(new), height - 1
    return sum([node.size for node in old])


def _height(node: Node) -> int:
    return 1 + _height(node.children[0]) if isinstance(node, Branch) else 0


def _children(nodes: list[Node]) -> list[Node]:
    report_progress()
    return [child for node in nodes if isinstance(node, Branch) for child in node.children]


def _except(nodes: list[Node], others: list[Node]) -> list[Node]:
    """Remove one node for each of ``others``. A loaded tree may have the same page twice."""
    by_identity = dict(zip(map(id, nodes), nodes, strict=True))
    if len(by_identity) == len(nodes):
        unshared = by_identity.keys() - map(id, others)
        return list(map(by_identity.__getitem__, unshared))
    counts = Counter(map(id, others))
    rest = []
    for node in with_progress(nodes):
        if counts.get(identity := id(node)):
            counts[identity] -= 1
        else:
            rest.append(node)
    return rest


def items_between(
    root: Node, start: int, stop: int, width: Width, *, reverse: bool = False
) -> Iterator[list[bytes]]:
    """Yield the items with the ranks ``start`` to ``stop - 1``, a page at a time.

    ``reverse`` reverses the order of the pages, but not the order of the items within a page.
    """
    while start < stop:
        _, leaf, leaf_start = leaf_at_rank(root, stop - 1 if reverse else start)
        low = max(start - leaf_start, 0)
        high = min(stop - leaf_start, leaf.count)
        if isinstance(leaf, Gap):
            raise GapError([wanted_from(leaf, low, high)])
        yield items_of(leaf.data)[low * width : high * width]
        report_progress()
        if reverse:
            stop = leaf_start
        else:
            start = leaf_start + leaf.count


def items_at(root: Node, ranks: Sequence[int], width: Width) -> dict[int, list[bytes]]:
    """Return the items of the elements with these ranks."""
    found = {}
    wanted = []
    items: list[bytes] = []
    start = 0
    for rank in sorted(set(ranks)):
        if (rank - start) * width >= len(items):
            _, leaf, leaf_start = leaf_at_rank(root, rank)
            report_progress()
            if isinstance(leaf, Gap):
                wanted.append(wanted_from(leaf, rank - leaf_start, rank - leaf_start + 1))
                continue
            items = items_of(leaf.data)
            start = leaf_start
        found[rank] = items[(rank - start) * width : (rank - start + 1) * width]
    if wanted:
        raise GapError(wanted)
    return found


def without_end(
    root: Node | None, count: int, width: Width, *, last: bool
) -> tuple[Node | None, list[bytes], list[bytes]]:
    """Remove ``count`` elements from one end. Return the new tree and their keys and values.

    For a list, both the keys and the values are the removed elements.
    """
    keys: list[bytes] = []
    values: list[bytes] = []
    step = -1 if last else 1
    while root is not None and len(keys) < count:
        path, leaf, _ = leaf_at_rank(root, root.count - 1 if last else 0)
        number = min(count - len(keys), leaf.count)
        start = leaf.count - number if last else 0
        if isinstance(leaf, Gap):
            raise GapError([wanted_from(leaf, start, start + number)])
        items = items_of(leaf.data)
        removed = slice(start * width, (start + number) * width)
        keys += items[removed][::width][::step]
        values += items[removed][width - 1 :: width][::step]
        del items[removed]
        root = replaced(path, pages_with(items, width))
        report_progress()
    return root, keys, values


def without_ranks(root: Node, start: int, stop: int, width: Width) -> Node | None:
    """Return the tree without the ranks ``start`` to ``stop - 1``. It reads two pages at most."""
    return root if start >= stop else tree_of(_without(root, start, stop, width))


def _without(node: Node, start: int, stop: int, width: Width) -> Sequence[Node]:
    if start <= 0 and stop >= node.count:
        return ()
    if isinstance(node, Gap):
        edges = [rank for rank in (start, stop - 1) if 0 <= rank < node.count]
        raise GapError([wanted_from(node, rank, rank + 1) for rank in edges])
    if isinstance(node, Page):
        items = items_of(node.data)
        del items[max(start, 0) * width : stop * width]
        return pages_with(items, width)
    starts = list(accumulate(node.counts[:-1], initial=0))
    first = max(bisect_right(starts, start) - 1, 0)
    end = bisect_right(starts, stop - 1)
    changes = {
        index: _without(node.children[index], start - starts[index], stop - starts[index], width)
        for index in range(first, end)
    }
    return with_children_replaced(node, changes)


def _with_child(branch: Branch, index: int, new: Node) -> Branch:
    """Return a branch in which one child has changed, without visiting the others."""
    children = list(branch.children)
    old = children[index]
    children[index] = new
    counts = branch.counts
    if new.count != old.count:
        new_counts = list(counts)
        new_counts[index] = new.count
        counts = tuple(new_counts)
    firsts = branch.firsts
    if new.first != old.first:
        firsts = (*firsts[:index], new.first, *firsts[index + 1 :])
    return Branch(
        branch.count - old.count + new.count,
        branch.size - old.size + new.size,
        branch.digest - old.digest + new.digest,
        firsts[0],
        tuple(children),
        counts,
        firsts,
    )


def _branches(nodes: Sequence[Node]) -> list[Branch]:
    """Distribute nodes evenly over as few branches as possible."""
    number = -(-len(nodes) // CHILDREN_MAX)
    return [
        _branch(tuple(nodes[len(nodes) * part // number : len(nodes) * (part + 1) // number]))
        for part in range(number)
    ]


def _branch(children: tuple[Node, ...]) -> Branch:
    report_progress()
    counts = tuple([child.count for child in children])
    return Branch(
        sum(counts),
        sum([child.size for child in children]),
        sum([child.digest for child in children]),
        children[0].first,
        children,
        counts,
        tuple([child.first for child in children]),
    )
