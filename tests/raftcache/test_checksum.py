"""zlib-ng is only used if it is installed, and if its checksums are right."""

import sys
import zlib
from types import SimpleNamespace

import pytest

from raftcache import checksum

DEFECTS = {
    "no data": lambda data, _seed: len(data) == 0,
    "one byte": lambda data, _seed: len(data) == 1,
    "whole blocks": lambda data, _seed: len(data) == 64,
    "medium data": lambda data, _seed: 8_192 < len(data) < 32_768,
    "large data": lambda data, _seed: len(data) > 200_000,
    "a continued checksum": lambda _data, seed: seed != 0,
}


def test_an_installed_zlib_ng_is_used():
    assert checksum.crc32 is pytest.importorskip("zlib_ng.zlib_ng").crc32


def test_zlib_replaces_a_missing_zlib_ng(monkeypatch):
    monkeypatch.setitem(sys.modules, "zlib_ng.zlib_ng", None)

    assert checksum._select_crc32() is zlib.crc32


@pytest.mark.parametrize("defect", DEFECTS)
def test_zlib_replaces_a_zlib_ng_with_wrong_results(monkeypatch, defect):
    def crc32(data, seed):
        return zlib.crc32(data, seed) ^ DEFECTS[defect](data, seed)

    monkeypatch.setitem(sys.modules, "zlib_ng.zlib_ng", SimpleNamespace(crc32=crc32))

    assert checksum._select_crc32() is zlib.crc32
