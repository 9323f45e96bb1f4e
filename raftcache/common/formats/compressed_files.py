"""Recognises compressed files, so that an error can tell the user to unpack them."""

from typing import Final

_PROGRAMS: Final = {
    b"\x1f\x8b": "gunzip",
    b"\xfd7zXZ": "unxz",
    b"(\xb5/\xfd": "unzstd",
    b"PK\x03\x04": "unzip",
    **{b"BZh%d1AY&S" % level: "bunzip2" for level in range(1, 10)},
}


def explain_compression(head: bytes, name: str) -> str:
    """Return the error message for a file that begins like this; empty if it is not compressed."""
    for magic, program in _PROGRAMS.items():
        if head.startswith(magic):
            return f"{name} is compressed: unpack it first, with {program}"
    return ""
