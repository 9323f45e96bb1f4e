"""The encoding of commands in each version."""

import pytest

from raftcache.store.model import commands as formats
from raftcache.store.model.commands import (
    Append,
    Batch,
    CheckDigest,
    ClaimJob,
    Command,
    Compact,
    Compare,
    Copy,
    Delete,
    DeleteRange,
    DeleteUnbound,
    Evict,
    EvictByPolicy,
    Expire,
    Fenced,
    Get,
    Group,
    IdempotentBatch,
    IdempotentCommand,
    Incr,
    IncrExpiring,
    IncrFloat,
    IncrStrictly,
    Mark,
    OpenDistinctSession,
    OpenNamedSession,
    RaiseVersion,
    Range,
    RecordBackup,
    RejectedOperation,
    ResizeHistory,
    Set,
    SetDeadline,
    SetExpiring,
    SetKeepingTtl,
    SetWithOptions,
    Stat,
    Touch,
    Txn,
    UnknownCommands,
    decode_commands,
    decode_entry,
    encode_commands,
    keys_of,
    stamp_of,
    version_of,
)

GOLDEN: list[tuple[Command, str]] = [
    (Set(b"k", b"v"), "9201919601c4016bc40176c0c0c2"),
    (Set(b"k", b"", 0, b"w", True), "9201919601c4016bc40000c40177c3"),
    (Delete(b"k", 300, None, True), "9201919502c4016bcd012cc0c3"),
    (Incr(b"k", -1), "9201919303c4016bff"),
    (
        Batch(
            (
                Get(b"k"),
                Range(b"a", None, 5, True, False, 9),
                RejectedOperation("e", "m"),
                Incr(b"k", 2),
            )
        ),
        "9201919207949204c4016b9705c40161c005c3c2099306a165a16d9303c4016b02",
    ),
]  # fmt: skip


GOLDEN_2: list[tuple[int, list[Command], str]] = [
    (0, [], "93020090"),
    (1_000, [Set(b"k", b"v")], "9302cd03e891" + "9601c4016bc40176c0c0c2"),
    (1, [SetExpiring(b"k", b"v", 30_000)], "93020191" + "9708c4016bc40176cd7530c0c0c2"),
    (1, [SetExpiring(b"k", b"", 1, 0, b"w", True)], "93020191" + "9708c4016bc400" + "0100c40177c3"),
    (1, [IncrExpiring(b"k", -1, 5)], "93020191" + "9409c4016bff05"),
    (1, [Expire(b"k", 5), Expire(b"k", None)], "93020192" + "930ac4016b05" + "930ac4016bc0"),
    (1, [Batch((Expire(b"k", 5),))], "93020191" + "920791" + "930ac4016b05"),
    (2**40, [RaiseVersion(2)], "9302cf0000010000000000" + "91" + "920b02"),
    (1, [CheckDigest(7, 2**64 - 1)], "93020191" + "930c07cf" + "ff" * 8),
]  # fmt: skip


GOLDEN_3: list[tuple[Command, str]] = [
    (Fenced(b"l", 7, Incr(b"k", 2)), "9411c4016c07" + "9303c4016b02"),
    (Fenced(b"l", 7, Batch((Get(b"k"),))), "9411c4016c07" + "920791" + "9204c4016b"),
    (SetWithOptions(b"k", b"v", 5, True, None), "9912c4016bc4017605c3c0c0c0c2"),
    (SetWithOptions(b"k", b"v", None, False, 9, 0, b"w", True), "9912c4016bc40176c0c20900c40177c3"),
    (Touch(b"k", 3), "9313c4016b03"),
    (DeleteRange(b"a", None), "9314c40161c0"),
    (
        Txn((Compare(b"k", "value", "=", b"v"),), (Set(b"k", b"w"),), ()),
        "941591" + "94c4016ba576616c7565a13dc40176" + "91" + "9601c4016bc40177c0c0c2" + "90",
    ),
    (
        Txn((Compare(b"k", "mod_rev", "<", 9), Compare(b"k", "exists", "!=", True)), (), ()),
        "941592" + "94c4016ba76d6f645f726576a13c09" + "94c4016ba6657869737473a2213dc3" + "9090",
    ),
    (Evict(b"k", 3), "9316c4016b03"),
    (Compact(), "9217c0"),
    (Compact(7), "921707"),
    (Batch((DeleteRange(b"a", b"b"),)), "920791" + "9314c40161c40162"),
]  # fmt: skip


@pytest.mark.parametrize(("command", "golden"), GOLDEN_3)
def test_version_3_encoding_matches_golden_bytes(command: Command, golden: str) -> None:
    assert encode_commands([command], 1).hex() == "93030191" + golden
    assert decode_entry(bytes.fromhex("93030191" + golden)) == (1, [command])
    assert version_of(command) == 3
    together = encode_commands([Set(b"k", b"v"), command], 1)
    assert together.hex() == "93030192" + "9601c4016bc40176c0c0c2" + golden
    with pytest.raises(UnknownCommands):
        decode_entry(b"\x93\x02" + together[2:])


@pytest.mark.parametrize(
    ("version", "command", "golden"),
    [
        (4, OpenDistinctSession(5, 7), "93190507"),
        (6, OpenNamedSession(5, 7, "c"), "94280507a163"),
        (8, EvictByPolicy(b"k", volatile=True), "9332c4016bc3"),
        (10, RecordBackup(5), "923705"),
        (5, ResizeHistory(1, 2), "931a0102"),
        (5, SetKeepingTtl(b"k", b"v"), "961bc4016bc40176c0c0c2"),
        (5, IncrStrictly(b"k", -1), "931cc4016bff"),
        (5, IncrFloat(b"k", b"1"), "931dc4016bc40131"),
        (5, Append(b"k", b"v", 0, 9), "951ec4016bc401760009"),
        (5, Copy(b"k", b"t", move=True, replace=False), "951fc4016bc40174c3c2"),
        (5, SetDeadline(b"k", 0, 7, False, "later"), "9620c4016b0007c2a56c61746572"),
        (5, Batch((Stat(b"k"),)), "920791" + "9221c4016b"),
        (5, Mark(b"k"), "9222c4016b"),
        (5, Group((), (Get(b"k"),)), "93239091" + "9204c4016b"),
        (5, Txn((), (), (DeleteUnbound(b"a", None),)), "9415909091" + "9324c40161c0"),
        (6, ClaimJob(b"q", b"t", 5, 7), "9525c40171c401740507"),
        (
            6,
            IdempotentCommand(7, 1, 0, 2, ClaimJob(b"q", b"t", 5, 7)),
            "9610070100029525c40171c401740507",
        ),
    ],
)
def test_later_versions_match_golden_bytes(version: int, command: Command, golden: str) -> None:
    data = bytes.fromhex(f"93{version:02x}0191{golden}")

    assert encode_commands([command], 1) == data
    assert decode_entry(data) == (1, [command])
    assert stamp_of(data) == 1


def test_the_keys_of_a_command_include_targets_fences_and_conditions() -> None:
    txn = Txn((Compare(b"c", "exists", "=", True),), (Copy(b"a", b"b", False, True),), (Get(b"d"),))

    assert keys_of([Fenced(b"e", 1, txn)]) == {b"a", b"b", b"c", b"d", b"e"}


@pytest.mark.parametrize(("stamp_ms", "commands", "golden"), GOLDEN_2)
def test_version_2_encoding_matches_golden_bytes(
    stamp_ms: int, commands: list[Command], golden: str
) -> None:
    assert encode_commands(commands, stamp_ms).hex() == golden
    assert decode_entry(bytes.fromhex(golden)) == (stamp_ms, commands)


@pytest.mark.parametrize(("command", "golden"), GOLDEN)
def test_version_1_commands_encode_the_same_in_version_2(command: Command, golden: str) -> None:
    assert encode_commands([command], 0).hex() == "93020091" + golden.removeprefix("920191")
    assert version_of(command) == 1


@pytest.mark.parametrize(("command", "golden"), GOLDEN)
def test_version_1_encoding_matches_golden_bytes(command: Command, golden: str) -> None:
    assert encode_commands([command]).hex() == golden
    assert decode_commands(bytes.fromhex(golden)) == [command]


@pytest.mark.parametrize(
    "data",
    [
        pytest.param("", id="nothing"),
        pytest.param("9304009303c4016b02", id="another version"),
        pytest.param("93030091" + "9318c4016b02", id="an unknown command of version 3"),
        pytest.param("93030091" + "9204c4016b", id="a read in version 3"),
        pytest.param("93030091" + "9411c4016c07" + "9204c4016b", id="a read behind a fence"),
        pytest.param("93030091" + "94159090" + "91" + "94159090" + "90", id="a txn in a txn"),
        pytest.param("9202919303c4016b02", id="version 2 without a stamp"),
        pytest.param("930291c0", id="a stamp that is none"),
        pytest.param("9302ff90", id="a time before the beginning"),
        pytest.param("920191930ac4016b05", id="version 1 with a command of version 2"),
        pytest.param("9201919207" + "91930ac4016b05", id="and in a batch"),
        pytest.param("9302009193" + "0dc4016b05", id="an unknown command of version 2"),
        pytest.param("9302009192" + "04c4016b", id="a read in version 2"),
        pytest.param("9201919308c4016b02", id="an unknown command"),
        pytest.param("9201919403c4016b02c3", id="a field too many"),
        pytest.param("9201919203", id="cut short"),
        pytest.param("9201919303c4016b0200", id="bytes behind the end"),
        pytest.param("9201919204c4016b", id="a read, which has no place in a log"),
        pytest.param("9201919303a16b02", id="a key that is a str"),
        pytest.param("9301919303c4016b0200", id="an array of three"),
        pytest.param("920191" + "9207" * 3 + "90", id="a batch in a batch"),
        pytest.param("9201" + "91" * 5000, id="too deep"),
        pytest.param("9201ddffffffff", id="a length beyond the end"),
    ],
)
def test_unknown_commands_are_rejected(data: str) -> None:
    with pytest.raises(UnknownCommands, match="release"):
        decode_commands(bytes.fromhex(data))


def test_timestamp_is_read_without_decoding_the_commands() -> None:
    assert stamp_of(encode_commands([Set(b"k", b"v")], 17)) == 17
    assert stamp_of(encode_commands([Set(b"k", b"v")])) is None
    for nonsense in ("", "9302", "9302c4", "80"):
        assert stamp_of(bytes.fromhex(nonsense)) is None


def test_batch_version_is_the_highest_of_its_operations() -> None:
    assert version_of(Batch((Get(b"a"), Incr(b"a")))) == 1
    assert version_of(Batch((Get(b"a"), Expire(b"a", 1)))) == 2
    assert version_of(Batch((Expire(b"a", 1), DeleteRange(b"a", None)))) == 3


def test_a_compound_command_has_the_version_of_its_newest_part(monkeypatch) -> None:
    """Otherwise a new operation within an old command would reach nodes that cannot read it."""

    class Future(Incr, frozen=True, tag=99):
        since = 99

    monkeypatch.setattr(formats, "_MAY_HAVE_NEWER_PARTS", formats._COMPOUND)  # as with such a part
    new = Future(b"k")
    for command in (
        Fenced(b"l", 1, new),
        IdempotentCommand(1, 1, 0, 0, new),
        IdempotentBatch(1, 1, 0, bytes(16), (Set(b"k", b"v"), Fenced(b"l", 1, new))),
        Batch((Get(b"k"), IdempotentCommand(1, 1, 0, 0, new))),
        Txn((), (), (new,)),
    ):
        assert version_of(command) == 99
        assert encode_commands([Set(b"k", b"v"), command], 1)[1] == 99


@pytest.mark.parametrize(
    "members", [{}, {"since": 6}, {"growth": Set.growth}], ids=["neither", "since", "growth"]
)
def test_a_command_without_version_or_growth_cannot_be_defined(members: dict) -> None:
    with pytest.raises(TypeError, match="Append must define `since` and `growth`"):
        type("Append", (formats._Storing,), members)


@pytest.mark.parametrize("stamp_ms", [None, 1_000_000])
def test_a_flipped_bit_never_decodes_to_another_kind_of_error(stamp_ms: int | None) -> None:
    commands = [command for command, _ in GOLDEN]
    if stamp_ms is not None:
        commands += [command for _, of_2, _ in GOLDEN_2 for command in of_2]
    data = encode_commands(commands, stamp_ms)
    for position in range(len(data)):
        for bit in range(8):
            damaged = bytearray(data)
            damaged[position] ^= 1 << bit
            try:
                decode_commands(bytes(damaged))
            except UnknownCommands:
                continue


def test_a_batch_knows_whether_it_changes_anything() -> None:
    assert Batch((Get(b"a"), Incr(b"a"))).changes()
    assert not Batch((Get(b"a"), RejectedOperation("bad_request", ""))).changes()
