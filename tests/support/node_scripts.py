"""Scripts for fake nodes, and assertions about timeouts and open resources."""

import contextlib
import os
import re
from collections.abc import Callable
from pathlib import Path

import psutil

from raftcache.client import RequestError

from .fake_node import FakeNode, Fields, Request, Script
from .waiting import wait_until


def always(fields: Fields) -> Script:
    """Answer every request with these fields."""
    return lambda _node, _request: fields


def never(_node: FakeNode, _request: Request) -> None:
    """Leave every request unanswered."""


def die(node: FakeNode, _request: Request) -> None:
    """Drop the connection instead of an answer."""
    node.die()


def paged(_node: FakeNode, request: Request) -> Fields:
    """Hold the keys a to e; two to a page, at revision 40."""
    keys = [key for key in (b"a", b"b", b"c", b"d", b"e") if key > request.get("after", b"")]
    items = [
        {"key": key, "value": key * 2, "mod_rev": 1, "create_rev": 1, "key_version": 1}
        for key in keys[:2]
    ]
    return {"items": items, "count": len(items), "more": len(keys) > 2, "at_rev": 40}


PATIENCE_S = (0.1, 1.0, 20.0)
"""The timeouts that ``ends_with`` tries in turn."""


def ends_with(
    kind: type[RequestError], call: Callable[[float], object], *, match: str = ""
) -> RequestError:
    """Assert that a call, which takes its timeout in seconds, fails with this error.

    On a busy host a short timeout can cause another error. Then a longer one is tried.
    """
    seen = []
    for seconds in PATIENCE_S:
        try:
            call(seconds)
        except RequestError as error:
            if isinstance(error, kind) and re.search(match, str(error)):
                return error
            seen.append(f"{type(error).__name__} after {seconds} s: {error}")
        else:
            seen.append(f"a result within {seconds} s")
    raise AssertionError(f"not {kind.__name__} but {'; '.join(seen)}")


def what_is_open() -> set[str]:
    """Return this process's descriptors, and its threads as the kernel has them (libzmq's, too)."""
    found = {f"thread {thread.id}" for thread in psutil.Process().threads()}
    for number in list(Path("/dev/fd").iterdir()):
        with contextlib.suppress(OSError):  # the listing's own descriptor
            file = os.fstat(int(number.name))
            found.add(f"{number} mode {file.st_mode:o} inode {file.st_ino}")
    return found


def assert_nothing_is_left(before: set[str]) -> None:
    """Wait until nothing is open that was not open ``before``: libzmq closes in the background."""
    with contextlib.suppress(AssertionError):
        wait_until(lambda: what_is_open() <= before)
    assert what_is_open() - before == set()
