"""The number formats and the additional fields that other programs put into files for `import`."""

import io
import json
import zipfile

import pytest

from orchestrator.admin.data.files.reader import read_rows
from orchestrator.admin.data.files.rows import BadLine


def read(text):
    warnings = {}
    rows = read_rows(io.BytesIO(text.encode()), kind=None, encoding=None, warn=warnings.setdefault)
    return [(row.key, row.value, row.ttl_ms) for row in rows], list(warnings)


def as_csv(fields):
    return "".join(";".join(cells) + "\n" for cells in (fields, fields.values()))


@pytest.fixture(params=[as_csv, json.dumps])
def file_with(request):
    return lambda fields: request.param({"key": "a", "value": "1", **fields})


@pytest.mark.parametrize(
    "number",
    [
        *("3.600E+03", "3,600E+03", "3.6e3", "36000E-1", "+3600", "3600.00", "3600,00"),
        *("3,600.00", "3.600,00", "3 600", "3\u00a0600", "3\u202f600,0", "3'600", "3\u2019600"),
        "\uff13\uff16\uff10\uff10",
    ],
)
@pytest.mark.parametrize(("name", "ttl_ms"), [("ttl", 3_600_000), ("ttl_ms", 3_600)])
def test_time_to_live_is_read_in_each_number_format(file_with, number, name, ttl_ms):
    assert read(file_with({name: number})) == ([(b"a", b"1", ttl_ms)], [])


@pytest.mark.parametrize(
    ("seconds", "ttl_ms"),
    [("1,209,600", 1_209_600_000), ("1.209.600", 1_209_600_000), ("1,5", 1_500), ("0,500", 500)],
)
def test_separators_with_only_one_meaning_are_read(file_with, seconds, ttl_ms):
    assert read(file_with({"ttl": seconds}))[0] == [(b"a", b"1", ttl_ms)]


@pytest.mark.parametrize(
    ("seconds", "message"),
    [
        *((text, "ambiguous") for text in ("3,600", "+3.600", "\uff13.600")),
        *(
            (text, "invalid")
            for text in ("1,20,9", "1.200.5", "3E", "10\u00b2", "-3E3", "1E999", "1E99")
        ),
        ("1E-4", "finer than a millisecond"),
        ("0E0", "from 1 ms to 100 years"),
        ("4E+09", "from 1 ms to 100 years"),
    ],
)
def test_other_numbers_are_refused(file_with, seconds, message):
    with pytest.raises(BadLine, match=message):
        read(file_with({"ttl": seconds}))


@pytest.mark.parametrize(
    ("name", "advice"),
    [("ttl", "write 3600, or 3.600s for the fraction"), ("ttl_ms", "write 3600")],
)
def test_ambiguous_number_is_refused_with_its_plain_forms(file_with, name, advice):
    with pytest.raises(BadLine, match=f"',' separates thousands .*: {advice}$"):
        read(file_with({name: "3,600"}))
    assert read(file_with({"ttl": "3.600s"}))[0] == [(b"a", b"1", 3_600)]


@pytest.mark.parametrize("name", ["remarks", "id", "title", "comments", "last_seen", "valid"])
def test_additional_name_is_left_out_with_a_warning(file_with, name):
    rows, [warning] = read(file_with({name: "text", "ttl": "1"}))

    assert rows == [(b"a", b"1", 1_000)]
    assert f"{name!r} is left out" in warning


@pytest.mark.parametrize(
    "name", ["tll", "tlt_ms", "Expires-At", "Time to live", "b64", "is_base64", "vaule"]
)
def test_name_that_may_be_a_mistake_is_refused(file_with, name):
    with pytest.raises(BadLine, match=r"line 1: unknown .*: delete it, or name it"):
        read(file_with({name: "1"}))


def test_additional_field_of_any_type_is_left_out_of_a_collection():
    line = {"key": "a", "meta": {"ttl": [1, None]}, "type": "list", "elements": ["x"]}

    assert read(json.dumps(line)) == ([(b"a", b"", None)], ["the field 'meta' is left out"])


def test_field_in_camel_case_may_be_a_mistake():
    with pytest.raises(BadLine, match="unknown field 'timeToLive'"):
        read('{"key": "a", "value": "1", "timeToLive": 1}')


def test_additional_field_hides_no_mistake():
    with pytest.raises(BadLine, match="line 1: the value must be a string"):
        read('{"note": 1, "key": "a", "value": 1}')


def test_warnings_name_only_some_of_many_fields():
    lines = [json.dumps({"key": "a", "value": "", f"note{number}": 1}) for number in range(50)]

    rows, warnings = read("\n".join(lines))

    assert (len(rows), len(warnings), warnings[-1]) == (50, 11, "more fields are left out")


def archive_of(*names):
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        for name in names:
            archive.writestr(name, "text")
    return file.getvalue()


@pytest.mark.parametrize(
    ("content", "advice"),
    [
        (archive_of("[Content_Types].xml", "xl/workbook.xml"), "as CSV"),
        (archive_of("xl/drawings/drawing1.xml", "[Content_Types].xml"), "as CSV"),
        (archive_of("mimetype", "content.xml"), "as CSV"),
        (archive_of("Data/preview.jpg", "Index/Document.iwa"), "as CSV"),
        (bytes.fromhex("d0cf11e0a1b11ae1") + bytes(504), "as CSV"),
        (archive_of("keys.csv"), "with unzip"),
        (archive_of("keys.csv")[:40], "with unzip"),
    ],
    ids=["xlsx", "other order", "ods", "numbers", "xls", "zip", "truncated zip"],
)
def test_an_office_document_is_told_from_an_archive(content, advice):
    with pytest.raises(BadLine, match=advice):
        list(read_rows(io.BytesIO(content), kind=None, encoding=None))


@pytest.mark.parametrize("field", ["key", "value"])
@pytest.mark.parametrize("content", [{"name": "ada"}, {}, ["ada"], 1, None])
def test_json_in_place_of_a_string_gets_an_example_that_works(field, content):
    with pytest.raises(BadLine, match=f"the {field} must be a string") as caught:
        read(json.dumps({"key": "a", "value": "1", field: content}))

    example = str(caught.value).partition("as in ")[2].partition(";")[0]
    assert read(f'{{"key": "a", "value": {example}}}')[0] == [(b"a", b'{"name": "ada"}', None)]
