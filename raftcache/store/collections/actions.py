"""The actions that read or change a collection.

An action is an array that begins with its number, in requests and in the log alike. The numbers,
fields and meanings are part of version 7 of the commands.

A *member* identifies an element: it is the field of a hash, the member of a set or a sorted set,
or the ID of an entry of a stream. For a list, it is the element itself.
"""

from typing import Annotated, Final, Literal, TypeAlias, get_args

import msgspec

CollectionType: TypeAlias = Literal["list", "hash", "set", "zset", "stream"]
COLLECTION_TYPES: Final[tuple[CollectionType, ...]] = get_args(CollectionType)

ELEMENTS_MAX: Final = 10_000
"""One action names at most this many elements, and pops or samples at most this many. It also
removes at most this many from a sorted set, whose two orders must both be searched."""

Natural: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]


class _Array(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """An array with a tag and fields."""


class Ranks(_Array, frozen=True, tag=1):
    """The elements from ``first`` to ``last``, both included. -1 is the last element."""

    first: int = 0
    last: int = -1


class Scores(_Array, frozen=True, tag=2):
    """The members of a sorted set with scores from ``low`` to ``high``; open: without that one."""

    low: float
    high: float
    low_open: bool = False
    high_open: bool = False


class Members(_Array, frozen=True, tag=3):
    """The members from ``low`` to ``high`` in bytewise order; None: no bound. Not for lists."""

    low: bytes | None = None
    high: bytes | None = None
    low_open: bool = False
    high_open: bool = False


Selection: TypeAlias = Ranks | Scores | Members


class Count(_Array, frozen=True, tag=1):
    """Return the ``count`` of the selected elements; None: only the length."""

    selection: Selection | None = None


class Slice(_Array, frozen=True, tag=2):
    """Return selected elements in order, without the first ``offset``, and at most ``limit``.

    ``reverse`` begins at the last one, and then :class:`Ranks` count from the end too. Without
    ``values``, only ``members`` are returned.
    """

    selection: Selection
    reverse: bool = False
    offset: Natural = 0
    limit: Natural | None = None
    values: bool = True


class LookUp(_Array, frozen=True, tag=3):
    """Return one item for each member, or None for a missing member. Not for lists.

    ``values`` returns ``values``, or ``scores`` from a sorted set. ``sizes`` returns the lengths
    of the values and ``ranks`` the positions, both as ``numbers``.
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

    With a ``key``, it is only the page among them where that key belongs.
    """

    tree: Annotated[int, msgspec.Meta(ge=0, le=1)]
    start: Natural
    stop: Natural
    key: bytes | None = None


class ReadPages(_Array, frozen=True, tag=6):
    """Return ``trees`` for a partial copy, with gaps in place of the pages that are not wanted.

    The ``ahead`` pages on either side of a wanted page are added. With nothing wanted, it returns
    the pages at both ends.
    """

    wanted: list[Wanted] = []
    ahead: Natural = 0


class Push(_Array, frozen=True, tag=16):
    """Add elements to the end of a list, or one after another to its start."""

    elements: list[bytes]
    left: bool = False
    if_exists: bool = False


class Pop(_Array, frozen=True, tag=17):
    """Remove the first or the ``last`` elements, and return them in that order if ``returns``."""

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

    ``count`` is the number of new members. ``only_new`` keeps the values that exist.
    """

    members: list[bytes]
    values: list[bytes] = []
    only_new: bool = False


class PutScores(_Array, frozen=True, tag=20):
    """Give members of a sorted set their scores, one after another.

    ``count`` is the number of new members, and ``updated`` that of changed scores. ``only`` limits
    this to new or existing members, and ``change`` to greater or smaller scores. ``increment`` adds
    the score to that of the one member, and returns the sum in ``scores`` if it was stored.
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
    """Remove the selected elements from the first on, at most ``limit``; return their ``count``.

    ``more``: the limit has left some. Unless the collection becomes empty, the count is rounded
    down to a multiple of ``multiple_of``.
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
    """Insert into a list before or ``after`` the first ``pivot``. ``count`` is 1 if it has one."""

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

    Without a ``sequence``, it is the next one for ``time_ms``. With ``at_least``, a time before
    that of the last ID is replaced by that one.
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
