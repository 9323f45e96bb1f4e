"""The actions that read or change a collection.

In both requests and the log, an action is encoded as an array that begins with a numeric tag. The
tags, fields and semantics are part of command version 7, or of version 9 for ``GROUP_ACTIONS``. The
docstrings below also name the fields of ``Outcome`` in which each action returns its result.

A *member* identifies an element: it is the field of a hash, the member of a set or a sorted set,
or the ID of an entry of a stream. For a list, it is the element itself.
"""

from typing import Annotated, Final, Literal, TypeAlias, get_args

import msgspec

from raftcache.limits import INT64_MAX

CollectionType: TypeAlias = Literal["list", "hash", "set", "zset", "stream"]
COLLECTION_TYPES: Final[tuple[CollectionType, ...]] = get_args(CollectionType)

ELEMENTS_MAX: Final = 10_000
"""The most elements that one action can name, pop or sample.

It also limits range removals from a sorted set, because each member is removed from two trees.
"""

CONSUMER_GROUPS_VERSION: Final = 9
NAME_BYTES_MAX: Final = 1_024
"""The longest name of a consumer group or a consumer. Each pending entry repeats both names."""

Natural: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
Natural64: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]
EntryId: TypeAlias = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
Name: TypeAlias = Annotated[bytes, msgspec.Meta(max_length=NAME_BYTES_MAX)]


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

    tree: Annotated[int, msgspec.Meta(ge=0, le=2)]
    start: Natural
    stop: Natural
    key: bytes | None = None


class ReadPages(_Array, frozen=True, tag=6):
    """Return ``trees`` for a partial copy, with gaps in place of the pages that are not wanted.

    ``ahead`` prefetches that many pages on either side of each wanted page. If ``wanted`` is empty,
    the first and the last page are returned. A stream with consumer groups or removed entries also
    returns one row: the cluster time, and the fields of its ``Removals``.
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


class SetLastId(_Array, frozen=True, tag=29):
    """Set the last ID of a stream, and its counters unless they are None, like ``XSETID``.

    With ``creates_stream``, a missing key becomes an empty stream.
    """

    last_id: EntryId
    entries_added: Natural64 | None = None
    max_deleted_id: EntryId | None = None
    creates_stream: bool = False


class CreateGroup(_Array, frozen=True, tag=30):
    """Create a consumer group that reads after ``last_id``. None is the stream's last ID."""

    group: Name
    last_id: EntryId | None = None
    entries_read: Natural64 | None = None
    creates_stream: bool = False


class SetGroupId(_Array, frozen=True, tag=31):
    """Let a consumer group continue after ``last_id``. None is the stream's last ID."""

    group: Name
    last_id: EntryId | None = None
    entries_read: Natural64 | None = None


class DestroyGroup(_Array, frozen=True, tag=32):
    """Remove a consumer group with its consumers and pending entries. ``count`` is 1."""

    group: Name


class CreateConsumer(_Array, frozen=True, tag=33):
    """Add a consumer that was last seen ``idle_ms`` ago. ``count`` is 0 if it exists already."""

    group: Name
    consumer: Name
    idle_ms: Natural64 = 0


class DeleteConsumer(_Array, frozen=True, tag=34):
    """Remove a consumer and its pending entries, and return their ``count``.

    If it has more than ``limit`` pending entries, only that many are removed, and ``more`` is set.
    """

    group: Name
    consumer: Name
    limit: Natural | None = None


class Deliver(_Array, frozen=True, tag=35):
    """Return up to ``limit`` new entries to a consumer, like ``XREADGROUP``.

    They become pending, unless ``no_ack`` is set. With ``after``, the consumer's pending entries
    after that ID are delivered again instead, and the value of a deleted entry is None. ``cursor``
    is the last returned ID, and ``remaining`` counts the entries that ``limit`` has left out.

    ``others`` are further consumers of new entries. Each consumer in turn gets an equal share of
    ``limit``. If the entries are large, the last of the ``others`` get nothing.
    """

    group: Name
    consumer: Name
    limit: Natural | None = None
    after: EntryId | None = None
    no_ack: bool = False
    others: list[Name] = []


class Acknowledge(_Array, frozen=True, tag=36):
    """Remove pending entries, and return in ``count`` how many of them existed.

    With ``reports_missing``, ``numbers`` has the positions of the IDs that have removed nothing.
    """

    group: Name
    members: list[EntryId]
    reports_missing: bool = False


class Claim(_Array, frozen=True, tag=37):
    """Give pending entries to a consumer and return them, like ``XCLAIM``.

    Pending entries that the stream no longer has are removed, and returned in ``deleted``.
    """

    group: Name
    consumer: Name
    members: list[EntryId]
    min_idle_ms: Natural = 0
    just_ids: bool = False
    idle_ms: Natural64 = 0
    deliveries: Natural64 | None = None
    force: bool = False
    last_id: EntryId | None = None


class AutoClaim(_Array, frozen=True, tag=38):
    """Claim or remove up to ``limit`` pending entries from ``start`` on, like ``XAUTOCLAIM``.

    ``count`` includes the ``deleted`` entries. ``cursor`` is the first pending entry that was not
    examined, or None.
    """

    group: Name
    consumer: Name
    start: EntryId
    min_idle_ms: Natural = 0
    just_ids: bool = False
    limit: Natural = 100
    examined_max: Natural = 1_000


class RestorePending(_Array, frozen=True, tag=39):
    """Store rows of :class:`ListPending`, even for deleted entries. It adds missing consumers."""

    group: Name
    elements: list[tuple[EntryId, Name, Natural64, Natural64]]


class DescribeStream(_Array, frozen=True, tag=7):
    """Return one ``StreamRow`` in ``rows``."""


class ListGroups(_Array, frozen=True, tag=8):
    """Return a ``GroupRow`` in ``rows`` for each consumer group from the name ``start`` on.

    Like all listings, it sets ``more`` if it is truncated at the size limit. ``cursor`` is then the
    ``start`` of the next chunk.
    """

    start: bytes = b""
    limit: Natural | None = None


class ListConsumers(_Array, frozen=True, tag=9):
    """Return a ``ConsumerRow`` for each consumer of a group from the name ``start`` on."""

    group: Name
    start: bytes = b""
    limit: Natural | None = None


class ListPending(_Array, frozen=True, tag=10):
    """Return a ``PendingRow`` for each pending entry from the ID ``start`` to ``end``."""

    group: Name
    start: bytes = b""
    limit: Natural | None = None
    end: EntryId | None = None
    consumer: Name | None = None
    min_idle_ms: Natural = 0


class CountPending(_Array, frozen=True, tag=11):
    """Return the ``count`` of pending entries, and their first and last ID as ``members``."""

    group: Name


class ListGroupDetails(_Array, frozen=True, tag=12):
    """Return a ``DetailRow`` for the consumers and the pending entries of all consumer groups.

    Each group and each consumer lists up to ``pending_max`` pending entries.
    """

    start: bytes = b""
    pending_max: Natural | None = None


class Preview(_Array, frozen=True, tag=13):
    """Return the outcome of a write if it would change nothing. Otherwise ``updated`` is 1.

    It is also 1 if only a search of more than ``ELEMENTS_MAX`` pending entries could tell.
    """

    write: Deliver | AutoClaim


GroupListing: TypeAlias = ListGroups | ListConsumers | ListPending | ListGroupDetails
GroupRead: TypeAlias = DescribeStream | CountPending | Preview | GroupListing
GroupWrite: TypeAlias = (
    SetLastId
    | CreateGroup
    | SetGroupId
    | DestroyGroup
    | CreateConsumer
    | DeleteConsumer
    | Deliver
    | Acknowledge
    | Claim
    | AutoClaim
    | RestorePending
)
ReadAction: TypeAlias = Count | Slice | LookUp | Find | Sample | ReadPages | GroupRead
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
    | GroupWrite
)
Action: TypeAlias = ReadAction | WriteAction

READ_ACTIONS: Final[frozenset[type]] = frozenset(get_args(ReadAction))
GROUP_ACTIONS: Final[frozenset[type]] = frozenset(get_args(GroupRead | GroupWrite))
"""The actions on the consumer groups and the counters of a stream."""
DELIVERIES: Final[frozenset[type]] = frozenset({Deliver, Claim, AutoClaim})
"""The actions with which a consumer takes entries."""
