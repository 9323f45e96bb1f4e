"""The file formats of `export` and `import`, and their error messages."""

import csv
import gzip
import io
import lzma
from contextlib import suppress

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from orchestrator.admin.data.files.reader import FORMATS, read_rows
from orchestrator.admin.data.files.rows import BadLine, Row
from raftcache.limits import KEY_BYTES_MAX, TTL_MS_MAX

TEXTS = st.text("'=+-@ \t\r\n\",;a\u00e9\ufeff\uff1d\u2028").map(str.encode) | st.binary()
TTLS = st.none() | st.integers(1, TTL_MS_MAX)
ROWS = st.lists(st.builds(Row, TEXTS.filter(len), TEXTS, TTLS, part=st.none()))
AWKWARD = [Row(b"\xff", b"\xff", 1), Row(b"'=1", b" "), Row(b" ", b""), Row(b"a;=1", b"-1")]
TABLE = "key,value,ttl\na,\u00e9,1.5\nb,,\n"


def read(data, encoding=None):
    data = data if isinstance(data, bytes) else data.encode()
    return [
        (row.key, row.value, row.ttl_ms)
        for row in read_rows(io.BytesIO(data), kind=None, encoding=encoding)
    ]


@pytest.mark.parametrize("kind", FORMATS)
@given(rows=ROWS)
@example(rows=AWKWARD)
def test_exported_rows_are_read_back_unchanged(kind, rows):
    assert read(FORMATS[kind].HEADER + FORMATS[kind].encode(rows)) == [
        (row.key, row.value, row.ttl_ms) for row in rows
    ]


@pytest.mark.parametrize("separator", ",;\t")
@given(rows=ROWS)
@example(rows=AWKWARD)
def test_no_exported_cell_is_a_formula_whichever_separator_is_expected(separator, rows):
    text = io.StringIO(FORMATS["csv"].encode(rows).decode(), newline="")

    for cells in csv.reader(text, delimiter=separator):
        assert not [cell for cell in cells if cell.lstrip(" ").startswith(tuple("=+-@\uff1d"))]


@pytest.mark.parametrize(
    "data",
    [
        TABLE,
        *(TABLE.replace(",", separator) for separator in (";", "\t", "|", ", ")),
        *(TABLE.replace("\n", end) for end in ("\r\n", "\r", "\n\n", "\n,,\n", ",,\n")),
        *(TABLE.encode(encoding) for encoding in ("utf-8-sig", "utf-16", "utf-16-be", "utf-32")),
        "sep=;\n" + TABLE.replace(",", ";"),
        "\nOur keys,,\n,,\n" + TABLE,
        '"TTL ms", Value ,KEY\n1500,\u00e9,a\n,,b',
        "key,value,ttl\na,\u00e9,1500ms\nb,",
        "key,,value,ttl\na,,\u00e9,1.5\nb,,,Never",
        '\ufeff\n{"key":"a","value":"\u00e9","ttl":1.5}\r\n\n{"key":{"b64":"Yg=="},"value":""}',
    ],
)
def test_files_are_read_as_people_and_spreadsheets_save_them(data):
    assert read(data) == [(b"a", "\u00e9".encode(), 1_500), (b"b", b"", None)]


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_an_export_that_is_cut_off_gives_no_wrong_row(kind, encoding):
    rows = [
        *AWKWARD,
        Row(b"k", b"\xfb\xff"),
        Row(b"k", "\u00e9\n,".encode(), 1_234),
        Row(b"\0", b""),
    ]
    data = (FORMATS[kind].HEADER + FORMATS[kind].encode(rows)).decode().encode(encoding)

    for length in range(len(data)):
        with suppress(BadLine):
            found = read(data[:length])
            assert found == [(row.key, row.value, row.ttl_ms) for row in rows[: len(found)]]


def test_an_export_whose_last_line_end_was_removed_is_read():
    assert read("key,value,ttl_ms,base64\na,1,,") == [(b"a", b"1", None)]


def test_a_named_encoding_is_used_and_other_apostrophes_stay():
    assert read(b"key,value\n'tis,\xe9", "cp1252") == [(b"'tis", "\u00e9".encode(), None)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le"])
def test_a_byte_order_mark_is_ignored_in_a_named_encoding(encoding):
    assert read("\ufeffkey,value\na,1".encode(encoding), encoding) == [(b"a", b"1", None)]


def test_the_longest_key_and_time_to_live_and_a_large_value_are_accepted():
    row = (b"k" * KEY_BYTES_MAX, b"v" * 2**20, TTL_MS_MAX)

    assert read(b"key,value,ttl_ms\n%s,%s,%d" % row) == [row]


@pytest.mark.parametrize(
    ("data", "message"),
    [
        ("a,1\nb,2\n", "line 1: expected a CSV header"),
        ("\nkey,value,tll\n", "line 2: unknown column 'tll'"),
        ("key,value,Key\n", "line 1: there are two columns"),
        ('key,value\na,"1\n2"\n\nb\n', "line 5: expected a key and a value"),
        ("key,value\na,1,2\n", "line 2: column 3 has no name"),
        ('key,value\na,"1\nb,2\n', "line 2: unexpected end of data"),
        ("key,value\n,1\n", "line 2: the key has 0 bytes"),
        (f"key,value\n{'k' * (KEY_BYTES_MAX + 1)},1\n", "line 2: the key has 2,305 bytes"),
        ("key,value,ttl\na,1,0\n", "line 2: a time to live is from"),
        (f"key,value,ttl_ms\na,1,{TTL_MS_MAX + 1}\n", "line 2: a time to live is from"),
        ("key,value,ttl\na,1,soon\n", "line 2: the time to live is invalid"),
        ("key;value;ttl\na;1;3.600\n", "line 2: the time to live 3.600 is ambiguous"),
        ("key,value,ttl,ttl_ms\na,1,1,1\n", "line 2: there is both"),
        ("key,value,base64\na,?,value\n", "line 2: the value is not valid base64"),
        ("key,value,base64\na,1,yes\n", "line 2: the column base64 must be"),
        (b"key,value\na,1\nb,\xe9\n", "line 3: .*--encoding"),
        (b'{"key": "a", "value": "\xe9"}', "line 1: .*--encoding"),
        (TABLE.encode("utf-16")[:-1], "the text is not utf-16"),
        ('{"key": "a", "value": "1"}\n\n{"key": "b", "val', "line 3: "),
        ('{"key": "a", "value": 1}', "line 1: the value must be a string"),
        ('{"key": "a", "value": "", "tll": 1}', "line 1: .*unknown field 'tll'"),
        ('{"key": "a", "value": "", "ttl_ms": -1}', "line 1: a time to live is from"),
        ('{"key": "a", "value": "", "ttl": 0}', "line 1: a time to live is from"),
        ("key,,value\na,1,2\n", "line 2: column 2 has no name"),
        (gzip.compress(TABLE.encode(), mtime=0)[:-9], "line 1: this is compressed"),
        (lzma.compress(TABLE.encode()), "line 1: this is compressed"),
        (b"RAFTCSNP", "line 1: this is a snapshot"),
        ("key,value,ttl_ms,base64\r\na,1,,\r\nb,1", "line 3: the input seems to be cut off"),
        ('[{"key": "a", "value": "1"}]', "line 1: .*each line must be like"),
    ],
)
def test_a_mistake_is_reported_with_its_line(data, message):
    with pytest.raises(BadLine, match=message):
        read(data)


def read_with_warnings(text):
    warnings = []
    rows = read_rows(io.BytesIO(text.encode()), kind=None, encoding=None, warn=warnings.append)
    return [row.key.decode() for row in rows], warnings


@pytest.mark.parametrize(
    ("last", "is_left_out"),
    [
        ("Total;", True),
        ("Total;3,5", True),
        ("Grand total:;3.5", True),
        ("SUM;3,50", True),
        ("total;4", False),
        ("total;text", False),
        ("totals/2026;3,5", False),
        ("total;3,5\nc;0", False),
    ],
)
def test_a_last_row_of_totals_is_left_out_with_a_warning(last, is_left_out):
    keys, warnings = read_with_warnings(f"Key;Value\na;1\nb;2,5\n{last}\n;\n")

    assert (keys == ["a", "b"]) == is_left_out
    assert any("line 4 is left out" in warning for warning in warnings) == is_left_out


def test_a_last_row_that_may_be_a_total_is_imported_with_a_warning():
    keys, warnings = read_with_warnings("key,value\na,$3\nb,$5\nTotal,$8\n")

    assert keys == ["a", "b", "Total"]
    assert warnings == ["line 4 is taken as the key 'Total', and not as a total"]


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        ("key,value\ntotal,\n", ["total"]),
        ("key,value,ttl_ms,base64\na,1,,\ntotal,1,,\n", ["a", "total"]),
    ],
)
def test_a_key_called_total_stays_in_an_export_and_as_the_only_row(text, keys):
    assert read_with_warnings(text) == (keys, [])


def test_an_extra_column_is_left_out_with_a_warning():
    text = "Remarks,key,value,ttl\nchecked,a,1,2\n"

    assert read(text) == [(b"a", b"1", 2_000)]
    assert read_with_warnings(text)[1] == ["the column 'remarks' is left out"]


@pytest.mark.parametrize("name", ["tll", "ttl_s", "TTL (seconds)", "expires", "base_64"])
def test_a_column_that_may_be_meant_for_import_is_refused(name):
    with pytest.raises(BadLine, match="unknown column"):
        read(f"key,value,{name}\na,1,2\n")


@pytest.mark.parametrize("comment", ["# keys, for the shop", "// keys", "\ufeff# a\r\n\r\n  # b"])
def test_json_lines_may_have_comments(comment):
    assert read(f'{comment}\n{{"key": "a", "value": "1"}}\n# the end\n') == [(b"a", b"1", None)]
