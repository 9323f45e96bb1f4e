"""The actions that read or change a collection.

In both requests and the log, an action is encoded as an array that begins with a numeric tag. The
tags, fields and semantics are part of command version 7. The docstrings below also name the fields
of ``Outcome`` in which each action returns its result.

A *member* identifies an element: it is the field of a hash, the member of a set or a sorted set,
or the ID of an entry of a stream. For a list, it is the element itself.
"""

from typing import Annotated, Final, Literal, TypeAlias, get_args

import msgspec

CollectionType: TypeAlias = Literal["list", "hash", "set", "zset", "stream"]
COLLECTION_TYPES: Final[tuple[CollectionType, ...]] = get_args(CollectionType)

ELEMENTS_MAX: Final = 10_000
"""The most elements that one action can name, pop or sample.

It also limits range removals from a sorted set, because each member is removed from two trees.
"""

Natural: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]


class _Array(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """An array with a tag and fields."""


class Ranks(_Array, frozen=True, tag=1):
    """The elements from ``first`` to ``last``, both included. -1 is the last element."""

    first: int = 0
    last: int = -1


class Scores(_Array, frozen=True, tag=2):
    """Selects sorted set members by score, from ``low`` to ``high``. Open bounds are exclusive."""

    low: float
    high: float
    low_open: bool = False
    high_open: bool = False


class Members(_Array, frozen=True, tag=3):
    """Selects the members from ``low`` to ``high`` in bytewise order.

    A bound of None means unbounded. This selection does not apply to lists.
    """

    low: bytes | None = None
    high: bytes | None = None
    low_open: bool = False
    high_open: bool = False


Selection: TypeAlias = Ranks | Scores | Members


class Count(_Array, frozen=True, tag=1):
    """Return the ``count`` of the selected elements, or of all elements without a selection."""

    selection: Selection | None = None


class Slice(_Array, frozen=True, tag=2):
    """Return the selected elements in order, skipping ``offset`` and returning up to ``limit``.

    With ``reverse``, the result starts at the last element, and :class:`Ranks` also count from the
    end. If ``values`` is False, only ``members`` are returned.
    """

    selection: Selection
    reverse: bool = False
    offset: Natural = 0
    limit: Natural | None = None
    values: bool = True


class LookUp(_Array, frozen=True, tag=3):
    """Return one item for each member, or None for a missing member. Not for lists.

    ``wanted`` selects what is returned:

    - ``"values"``: the values in ``values``, or for a sorted set the scores in ``scores``
    - ``"sizes"``: the lengths of the values, in ``numbers``
    - ``"ranks"``: the positions of the members, in ``numbers``
    """

    members: list[bytes]
    wanted: Literal["values", "sizes", "ranks"] = "values"


class Find(_Array, frozen=True, tag=4):
    """Return the positions of an element in a list as ``numbers``.

    It skips ``offset`` matches, returns at most ``limit``, and examines at most ``examined_max``
    elements.
    """

    element: bytes
    reverse: bool = False
    offset: Natural = 0
    limit: Natural | None = 1
    examined_max: Natural | None = None


class Sample(_Array, frozen=True, tag=5):
    """Return ``count`` elements that ``seed`` selects at random, as :class:`Slice` does."""

    seed: int
    count: Natural = 1
    repeats: bool = False
    values: bool = True


class Wanted(_Array, frozen=True):
    """The pages of tree number ``tree`` that contain the ranks ``start`` to ``stop - 1``.

    If ``key`` is given, only the page within that range where the key belongs is wanted.
    """

    tree: Annotated[int, msgspec.Meta(ge=0, le=1)]
    start: Natural
    stop: Natural
    key: bytes | None = None


class ReadPages(_Array, frozen=True, tag=6):
    """Return ``trees`` for a partial copy, with gaps in place of the pages that are not wanted.

    ``ahead`` prefetches that many pages on either side of each wanted page. If ``wanted`` is empty,
    the first and the last page are returned.
    """

    wanted: list[Wanted] = []
    ahead: Natural = 0


class Push(_Array, frozen=True, tag=16):
    """Add elements to a list, like ``RPUSH``, or like ``LPUSH`` if ``left`` is set."""

    elements: list[bytes]
    left: bool = False
    if_exists: bool = False


class Pop(_Array, frozen=True, tag=17):
    """Remove ``count`` elements from the start, or from the end if ``last`` is set.

    If ``returns`` is set, the elements are returned in the order of their removal.
    """

    count: Natural = 1
    last: bool = False
    returns: bool = True


class PopRandom(_Array, frozen=True, tag=18):
    """Remove the members that :class:`Sample` would return. Not for lists."""

    seed: int
    count: Natural = 1
    returns: bool = True


class Put(_Array, frozen=True, tag=19):
    """Add members to a set, or store ``values`` under the fields of a hash.

    The outcome's ``count`` is the number of new members. With ``only_new``, existing values are not
    overwritten.
    """

    members: list[bytes]
    values: list[bytes] = []
    only_new: bool = False


class PutScores(_Array, frozen=True, tag=20):
    """Set the scores of sorted set members in the given order, like ``ZADD``.

    ``only`` restricts the action to new or existing members (``NX``, ``XX``). ``change`` allows
    only greater or smaller scores (``GT``, ``LT``). ``increment`` adds to the score of a single
    member (``INCR``), and returns the sum in ``scores`` if it was stored.

    In the outcome, ``count`` is the number of new members, and ``updated`` is the number of changed
    scores.
    """

    members: list[bytes]
    scores: list[float]
    only: Literal["new", "existing"] | None = None
    change: Literal["greater", "less"] | None = None
    increment: bool = False


class Increment(_Array, frozen=True, tag=21):
    """Add to the number in a field of a hash, and return its new text in ``values``.

    ``by`` is an integer, or the text of a decimal number.
    """

    member: bytes
    by: int | bytes


class Remove(_Array, frozen=True, tag=22):
    """Remove members, and return in ``count`` how many of them existed. Not for lists."""

    members: list[bytes]


class RemoveRange(_Array, frozen=True, tag=23):
    """Remove the first ``limit`` selected elements, or all of them, and return their ``count``.

    The outcome's ``more`` is set if a limit left selected elements in place. The number of removed
    elements is rounded down to a multiple of ``multiple_of``, unless the collection becomes empty.
    """

    selection: Selection
    limit: Natural | None = None
    multiple_of: Annotated[int, msgspec.Meta(ge=1)] = 1


class Trim(_Array, frozen=True, tag=24):
    """Keep only these elements of a list. It counts as a change even if all are kept."""

    ranks: Ranks


class Replace(_Array, frozen=True, tag=25):
    """Replace the element of a list at ``rank``; -1 is the last. ``count`` is 1 if it existed."""

    rank: int
    element: bytes


class Insert(_Array, frozen=True, tag=26):
    """Insert into a list before or ``after`` the first ``pivot``. ``count`` is 1 on success."""

    pivot: bytes
    element: bytes
    after: bool = False


class RemoveEqual(_Array, frozen=True, tag=27):
    """Remove an element from a list at most ``limit`` times, and return the ``count``."""

    element: bytes
    limit: Natural | None = None
    reverse: bool = False


class AddEntry(_Array, frozen=True, tag=28):
    """Add an entry to a stream, and then ``trim`` it. ``count`` is 1, and ``last_id`` its ID.

    If ``sequence`` is None, the entry gets the next sequence number for ``time_ms``. With
    ``at_least``, a ``time_ms`` that is older than the stream's last ID is raised to that ID's time,
    as in ``XADD key *``.
    """

    value: bytes
    time_ms: Natural
    sequence: Natural | None = None
    at_least: bool = False
    if_exists: bool = False
    trim: RemoveRange | None = None


ReadAction: TypeAlias = Count | Slice | LookUp | Find | Sample | ReadPages
WriteAction: TypeAlias = (
    Push
    | Pop
    | PopRandom
    | Put
    | PutScores
    | Increment
    | Remove
    | RemoveRange
    | Trim
    | Replace
    | Insert
    | RemoveEqual
    | AddEntry
)
Action: TypeAlias = ReadAction | WriteAction

READ_ACTIONS: Final[frozenset[type]] = frozenset(get_args(ReadAction))
