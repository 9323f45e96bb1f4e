"""Collections in JSON Lines."""

import io
import json

import pytest

from orchestrator.admin.data.files import parts
from orchestrator.admin.data.files.reader import read_rows
from orchestrator.admin.data.files.rows import BadLine

LIST = {"key": "k", "type": "list", "elements": ["a"]}
FIRST = LIST | {"length": 2}
STREAM = {"key": "k", "type": "stream", "elements": [["2-0", ["f", "v"]]]}
GROUP = ["group", "g", "0-0", None]


def groups(*records):
    return {"key": "k", "type": "stream", "length": 1, "last_id": "2-0", "consumer_groups": records}


def read(*lines):
    data = "".join(json.dumps(line) + "\n" for line in lines).encode()
    return list(read_rows(io.BytesIO(data), kind=None, encoding=None))


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ([FIRST], "line 1: the input ends after 1 of the 2 elements"),
        ([FIRST, {"key": "a", "value": ""}], "line 2: expected more elements of the list"),
        ([FIRST, FIRST], "the `offset` 1"),
        ([FIRST, FIRST | {"offset": 1, "type": "set"}], "expected more"),
        ([FIRST | {"offset": 1}], "before the `offset` 1 are missing"),
        ([LIST | {"length": 0}], "`length` must count"),
        ([LIST | {"elements": []}], "only a stream can be empty"),
        ([LIST | {"value": "a"}], "no `value`"),
        ([LIST | {"last_id": "1-0"}], "only a stream has"),
        ([LIST | {"type": "tree"}], "Invalid enum value"),
        ([{"key": "k", "elements": ["a"]}], "needs a `type`"),
        ([LIST | {"type": "hash"}], "the elements of a hash must be like"),
        ([LIST | {"elements": [{"b64": "!"}]}], "not valid base64"),
        ([LIST | {"type": "zset", "elements": [["a", "nan"]]}], "not a number"),
        ([STREAM | {"last_id": "1-9"}], "must increase"),
        ([STREAM | {"elements": STREAM["elements"] * 2}], "must increase"),
        ([STREAM | {"elements": []}], "needs `last_id`"),
        ([STREAM | {"last_id": f"{2**64}-0"}], "is not an entry ID"),
        ([STREAM | {"elements": [["0-0", ["f", "v"]]]}], "is not an entry ID"),
        ([STREAM | {"elements": [["1-0", ["f"]]]}], "needs fields"),
        ([STREAM | {"entries_added": 0}], "can't be less than the length"),
        ([STREAM | {"max_deleted_id": "x"}], "is not an entry ID"),
        ([LIST | {"consumer_groups": [GROUP]}], "only a stream has `consumer_groups`"),
        ([STREAM | {"consumer_groups": [GROUP]}], "lines of their own"),
        ([groups(GROUP)], "ends before the line with the `elements`"),
        ([groups(GROUP), STREAM], "line 2: `groups_offset` is 0, but .* have 1 "),
        ([STREAM | {"groups_offset": 1}], "have 0 records"),
        ([groups(GROUP, GROUP)], "exactly one record"),
        ([groups(["consumer", "g", "ann", 0])], "exactly one record"),
        ([groups(GROUP[:3])], "each record"),
        ([groups(GROUP, ["consumer", "g", "ann", 2**63])], "each record"),
        ([groups(GROUP, ["consumer", "g", "n" * 1_025, 0])], "at most 1,024 bytes"),
        ([groups(GROUP, ["pending", "g", "0-0", "ann", 0, 1])], "is not an entry ID"),
    ],
)
def test_mistake_is_named(lines, message):
    with pytest.raises(BadLine, match=message):
        read(*lines)


@pytest.mark.parametrize(
    ("elements", "counts"),
    [
        (["a"] * parts.ELEMENTS_MAX, [parts.ELEMENTS_MAX]),
        (["a"] * (parts.ELEMENTS_MAX + 1), [parts.ELEMENTS_MAX, 1]),
        (["a" * (parts.BYTES_MAX + 1), "a" * (parts.BYTES_MAX - 1), "a", "a"], [1, 2, 1]),
    ],
)
def test_long_line_is_split_into_parts_that_fit_into_requests(elements, counts):
    rows = read(LIST | {"elements": elements})

    assert [len(row.part.members) for row in rows] == counts
    assert [row.is_last for row in rows] == [False] * (len(counts) - 1) + [True]
