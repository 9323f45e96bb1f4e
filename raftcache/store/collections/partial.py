"""Partial copies: trees with the pages that a script needs, and gaps for all other pages.

A node answers :class:`ReadPages` with the requested pages and the gaps between them. The gateway
executes the script's actions on this copy. If an action reaches a gap, it raises ``GapError``. The
gateway then fetches the missing pages from the same revision of the collection, fills them in, and
retries the action.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from itertools import accumulate, chain, zip_longest

from raftcache.common.process.progress import report_progress

from .actions import ReadPages, Wanted
from .outcome import Leaf, Outcome, StreamOutcome
from .pages import Gap, Page, Width, first_key, make_page
from .tree import Node, first_rank, leaf_at_key, leaf_at_rank, leaves_of
from .values import NO_REMOVALS, Collection, Removals, from_pages, width_of


def read_pages(collection: Collection, action: ReadPages, now_ms: int, room_bytes: int) -> Outcome:
    """Return as many of the wanted pages as fit in the size limit, but at least one."""
    roots = collection.numbered_trees
    trees = {tree: root for tree, root in enumerate(roots) if root is not None}
    wanted = action.wanted or [
        *[Wanted(tree, 0, 1) for tree in trees],
        *[Wanted(tree, root.count - 1, root.count) for tree, root in trees.items()],
    ]
    wanted = [pages for pages in wanted if pages.tree in trees]
    found: list[dict[int, Page]] = [{} for _ in roots]
    for tree, start, page in chain(_wanted(trees, wanted), _around(trees, found, action.ahead)):
        report_progress()
        if start not in found[tree] and isinstance(page, Page):
            room_bytes -= page.size
            if room_bytes < 0 and any(found):
                break
            found[tree][start] = page
    outlines = list(map(_outline, roots, found))
    if collection.groups is None and collection.removals is None:
        return collection.outcome(trees=outlines)
    removals = collection.removals or NO_REMOVALS
    row = now_ms, removals.count, removals.max_deleted_id
    return collection.stream_outcome(trees=outlines, rows=[row])


def _wanted(
    trees: Mapping[int, Node], wanted: list[Wanted]
) -> Iterator[tuple[int, int, Page | Gap]]:
    """Yield (tree index, rank of the first element, page) for each wanted page."""
    for pages in wanted:
        root = trees[pages.tree]
        rank = pages.start
        stop = min(pages.stop, root.count)
        if pages.key is not None and rank < stop:
            path, page = leaf_at_key(root, pages.key)
            if rank <= (start := first_rank(path)) < stop:
                yield pages.tree, start, page
                continue
            rank = min(max(start, rank), stop - 1)
            stop = rank + 1
        while rank < stop:
            _, page, start = leaf_at_rank(root, rank)
            yield pages.tree, start, page
            rank = start + page.count


def _around(
    trees: Mapping[int, Node], found: list[dict[int, Page]], ahead: int
) -> Iterator[tuple[int, int, Page | Gap]]:
    """Yield the neighbours of the pages in ``found``, nearest first.

    The caller adds each yielded page to ``found``, so that no page is yielded twice.
    """
    newest = [(tree, *entry) for tree, pages in enumerate(found) for entry in pages.items()]
    while ahead and newest:
        ahead -= 1
        neighbours = []
        for tree, start, page in newest:
            for rank in (start - 1, start + page.count):
                if 0 <= rank < trees[tree].count:
                    _, neighbour, its_start = leaf_at_rank(trees[tree], rank)
                    if its_start not in found[tree] and isinstance(neighbour, Page):
                        neighbours.append((tree, its_start, neighbour))
                        yield neighbours[-1]
        newest = neighbours


def _outline(root: Node | None, pages: dict[int, Page]) -> list[Leaf]:
    if root is None:
        return []
    leaves: list[Leaf] = []
    rank = 0
    for start in [*sorted(pages), root.count]:
        if rank < start:
            leaves.append((start - rank, leaf_at_rank(root, rank)[1].first, None))
        if start in pages:
            leaves.append((pages[start].count, b"", pages[start].data))
            rank = start + pages[start].count
    return leaves


def copy_of(outcome: Outcome) -> Collection | None:
    """Build a partial copy from the outcome of :class:`ReadPages`, or None for a missing key."""
    if outcome.collection_type is None:
        return None
    width = width_of(outcome.collection_type)
    trees = [_leaves(tree, leaves, width) for tree, leaves in enumerate(outcome.trees or ())]
    removals = None
    if isinstance(outcome, StreamOutcome) and outcome.rows:
        removals = Removals(*outcome.rows[0][1:])
    return from_pages(outcome.collection_type, trees, outcome.last_id, removals)


def time_of(outcome: StreamOutcome) -> int:
    """Return the cluster time of :class:`ReadPages`. It may be 0 without consumer groups."""
    return int(outcome.rows[0][0]) if outcome.rows else 0


def filled(copy: Collection, outcome: Outcome) -> Collection:
    """Fill gaps in a partial copy with fetched pages, keeping any changes made to the copy."""
    trees = []
    for tree, (root, outline) in enumerate(zip_longest(copy.numbered_trees, outcome.trees or ())):
        fetched = _leaves(tree, outline or [], copy.width)
        starts = list(accumulate((leaf.count for leaf in fetched), initial=0))
        leaves: list[Page | Gap] = []
        for leaf in leaves_of(root):
            leaves += _in_place_of(leaf, fetched, starts) if isinstance(leaf, Gap) else (leaf,)
        trees.append(leaves)
    return from_pages(copy.type, trees, copy.last_id, copy.removals)


def _leaves(tree: int, outline: list[Leaf], width: Width) -> list[Page | Gap]:
    starts = accumulate((count for count, _, _ in outline), initial=0)
    return [
        Gap(count, first, tree, start)
        if data is None
        else make_page(data, count, first_key(data, width))
        for (count, first, data), start in zip(outline, starts, strict=False)
    ]


def _in_place_of(gap: Gap, fetched: list[Page | Gap], starts: list[int]) -> Iterator[Page | Gap]:
    """Yield the fetched leaves that replace ``gap``. Fetched gaps are clipped to its bounds."""
    stop = gap.start + gap.count
    for index in range(bisect_left(starts, gap.start + 1) - 1, bisect_left(starts, stop)):
        leaf = fetched[index]
        if isinstance(leaf, Gap):
            start = max(leaf.start, gap.start)
            first = gap.first if start == gap.start else leaf.first
            leaf = Gap(min(starts[index + 1], stop) - start, first, gap.tree, start)
        yield leaf
