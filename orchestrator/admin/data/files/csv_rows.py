"""CSV with a header, which spreadsheets can open and save.

The column ``base64`` says which cells of a row are encoded so: ``key``, ``value`` or ``both``. A
cell that a spreadsheet would take for a formula gets an apostrophe before it. So does a cell that
has apostrophes there already, which makes the change reversible.
"""

import csv
import io
import math
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from operator import itemgetter
from typing import NamedTuple

from raftcache.limits import FRAME_BYTES_MAX

from .numbers import refuse_ambiguous
from .rows import (
    BadLine,
    Row,
    Warn,
    checked_row,
    from_base64,
    may_be_meant,
    normal_name,
    to_base64,
    ttl_ms_of,
)

HEADER = b"key,value,ttl_ms,base64\n"
_COLUMNS = ("key", "value", "ttl_ms", "ttl", "base64")
_TOTAL = re.compile(rb"(?i)\s*(?:grand |sub)?(?:totals?|sum):?\s*")
_SEPARATORS = ",;\t|"
_LINES_TO_HEADER_MAX = 100
_CUT_OFF = "the input seems to be cut off in this row; if it is complete, add a line end"
_ENCODED = {"": (False, False), "key": (True, False), "value": (False, True), "both": (True, True)}
_ENCODED_NAMES = {cells: name for name, cells in _ENCODED.items()}

_SIGN = r"[=+\-@\uff1d\uff0b\uff0d\uff20]"  # with the full-width forms
_FORMULA = re.compile(rf"'*(?:[\t\r\n]|\s*{_SIGN})")
_NEEDS_BASE64 = re.compile(rf"[\x00-\x08\x0b-\x1f\x7f]|[;\t\n][ \"]*{_SIGN}")
"""Control characters, and what is a formula for a spreadsheet that expects another separator."""
_NUMBER = re.compile(rb" *-?[0-9]{1,20}(?:[.,][0-9]{1,20})? *")


def encode(rows: Iterable[Row]) -> bytes:
    """Return the lines of these keys."""
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    for row in rows:
        (key, is_key_encoded), (value, is_value_encoded) = _cell(row.key), _cell(row.value)
        writer.writerow((key, value, row.ttl_ms, _ENCODED_NAMES[is_key_encoded, is_value_encoded]))
    return text.getvalue().encode()


def _cell(data: bytes) -> tuple[str, bool]:
    """Return the text of a cell, and whether it is base64."""
    try:
        text = data.decode()
        is_encoded = text.isspace() or _NEEDS_BASE64.search(text) is not None
    except UnicodeDecodeError:
        is_encoded = True
    if is_encoded:
        text = to_base64(data)
    return f"'{text}" if _FORMULA.match(text) else text, is_encoded


class _Header(NamedTuple):
    line: int
    separator: str
    is_spaced: bool
    """Whether a space follows each separator, as people type it."""
    names: list[str]
    is_exported: bool
    """Whether the header is exactly as `export` writes it. `export` also ends every line."""


def decode(lines: Iterator[str], warn: Warn) -> Iterator[Row]:
    """Yield the keys of a file; raise :class:`BadLine` at its first mistake."""
    csv.field_size_limit(FRAME_BYTES_MAX)
    header = _read_header(lines)
    rows = _rows(lines, header, _Columns(header, warn))
    return rows if header.is_exported else _without_totals(rows, warn)


def _rows(lines: Iterator[str], header: _Header, columns: "_Columns") -> Iterator[Row]:
    text = ""  # the line that was read last
    reader = csv.reader(
        (text := read_line for read_line in lines),
        delimiter=header.separator,
        skipinitialspace=header.is_spaced,
        strict=True,
    )
    line = header.line + 1
    try:
        for cells in reader:
            if any(map(str.strip, cells)):
                if not text.endswith(("\n", "\r")) and _may_be_cut_off(cells, header):
                    raise BadLine(line, _CUT_OFF)
                yield columns.row(cells, line)
            line = header.line + reader.line_num + 1
    except csv.Error as error:
        advice = 'a cell that begins with " must end with a quote, and has "" for each quote inside'
        raise BadLine(line, f"{error}: {advice}") from None
    except ValueError as error:
        raise BadLine(line, error) from None


def _without_totals(rows: Iterator[Row], warn: Warn) -> Iterator[Row]:
    """Leave out a last row such as "Total" whose value is empty, or the sum of the others."""
    last = next(rows, None)
    total = 0.0
    is_only_row = True
    for row in rows:
        assert last is not None, "another row follows it"
        yield last
        total += _number(last.value) or 0
        last = row
        is_only_row = False
    if last is None:
        return
    if not is_only_row and _TOTAL.fullmatch(last.key):
        number = _number(last.value)
        if not last.value.strip() or (number is not None and math.isclose(number, total)):
            warn(
                f"line {last.line} is left out as a row of totals; if {last.key.decode()!r} is "
                "a key, move it up"
            )
            return
        warn(f"line {last.line} is taken as the key {last.key.decode()!r}, and not as a total")
    yield last


def _number(cell: bytes) -> float | None:
    return float(cell.replace(b",", b".")) if _NUMBER.fullmatch(cell) else None


def _may_be_cut_off(cells: list[str], header: _Header) -> bool:
    """Return whether a row without a line end may be the beginning of a row that `export` wrote."""
    if len(cells) < len(header.names):
        return header.names == HEADER.decode().strip().split(",")
    if header.is_exported and not cells[-1]:  # the name of a cell in base64 may be missing
        for cell in cells[:2]:
            with suppress(ValueError):
                if _cell(_bytes(cell, "cell", is_encoded=True)) == (cell, True):
                    return True
    return False


def _read_header(lines: Iterator[str]) -> _Header:
    """Read up to the header. Empty rows, titles and Excel's ``sep=;`` may come before it."""
    first_line = 0
    for number, line in enumerate(islice(lines, _LINES_TO_HEADER_MAX), 1):
        for separator in _SEPARATORS:
            cells = line.split(separator)
            names = [normal_name(cell.strip().strip('"')) for cell in cells]
            if "key" in names and "value" in names:
                return _Header(
                    number, separator, cells[1].startswith(" "), names, line == HEADER.decode()
                )
        text = line.strip(f'{_SEPARATORS}" \r\n')
        first_line = first_line or (number if text else 0)
        if not text.startswith("#") and any(separator in text for separator in _SEPARATORS):
            first_line = number
            break
    raise BadLine(
        first_line or 1,
        "expected a CSV header with the columns key and value, or a JSON object on each line",
    )


class _Columns:
    """Converts the cells under a header to rows."""

    def __init__(self, header: _Header, warn: Warn) -> None:
        names = header.names
        for name in filter(None, names):
            if name in _COLUMNS:
                if names.count(name) > 1:
                    raise BadLine(header.line, f"there are two columns '{name}'")
            elif may_be_meant(name, _COLUMNS):
                known = ", ".join(_COLUMNS)
                raise BadLine(
                    header.line,
                    f"unknown column {name[:40]!r}: delete it, or name it one of {known}",
                )
            else:
                warn(f"the column {name[:40]!r} is left out")
        self._separator = header.separator
        self._width = len(names)
        self._width_min = max(names.index("key"), names.index("value")) + 1
        self._unnamed = [position for position, name in enumerate(names) if not name]
        self._pick = itemgetter(*(names.index(name) if name in names else -1 for name in _COLUMNS))

    def row(self, cells: list[str], line: int) -> Row:
        """Return the key in these cells; raise ``ValueError`` if they have a mistake."""
        if len(cells) != self._width or self._unnamed:
            self._fit(cells)
        cells.append("")  # for the columns that the file lacks
        key, value, ttl_ms, ttl, base64 = self._pick(cells)
        encoded = _ENCODED.get(base64.strip().lower())
        if encoded is None:
            raise ValueError("the column base64 must be key, value, both or empty")
        return checked_row(
            _bytes(key, "key", is_encoded=encoded[0]),
            _bytes(value, "value", is_encoded=encoded[1]),
            _ttl_ms(ttl_ms.strip(), ttl.strip()),
            line,
        )

    def _fit(self, cells: list[str]) -> None:
        """Add the empty cells that are missing at the end of a row."""
        if len(cells) < self._width_min:
            raise ValueError(f"expected a key and a value, with {self._separator!r} between them")
        cells += [""] * (self._width - len(cells))
        for position in (*self._unnamed, *range(self._width, len(cells))):
            if cells[position].strip():
                raise ValueError(
                    f"column {position + 1} has no name in the header; if a value contains "
                    f"{self._separator!r}, put it in double quotes"
                )


def _bytes(cell: str, name: str, *, is_encoded: bool) -> bytes:
    if cell.startswith("'") and _FORMULA.match(cell):
        cell = cell[1:]
    return from_base64(cell, name) if is_encoded else cell.encode()


def _ttl_ms(ttl_ms: str, ttl: str) -> int | None:
    text = ttl_ms or ttl
    if text.isascii() and ttl_ms.isdigit() and len(text) < 20 and not ttl:  # as exports have it
        return int(text)
    refuse_ambiguous(text, "ms" if ttl_ms else "s")
    return ttl_ms_of(ttl_ms, ttl)
