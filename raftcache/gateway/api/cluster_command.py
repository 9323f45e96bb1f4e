"""Runs `bin/cluster`, which holds the cluster's lock and starts and stops processes."""

import asyncio
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.gateway.http.responses import HttpError

SECONDS_MAX = 120.0
"""How long a response waits for a command that reports no progress. The command continues."""

_STATUS = {
    1: HTTPStatus.CONFLICT,
    2: HTTPStatus.GATEWAY_TIMEOUT,
    64: HTTPStatus.BAD_REQUEST,
    69: HTTPStatus.SERVICE_UNAVAILABLE,
    75: HTTPStatus.SERVICE_UNAVAILABLE,
    78: HTTPStatus.CONFLICT,
}
"""The HTTP status for each exit code of the command. Other codes are internal errors."""


class ClusterCommand:
    """The command line of the cluster; ``command`` is what comes before the arguments."""

    def __init__(self, command: Sequence[str]) -> None:
        self.command = command
        self._under_way: set[asyncio.Task[tuple[int, bytes]]] = set()

    async def run(self, arguments: Sequence[str]) -> Mapping[str, Any]:
        """Run the command to its end, even if the client stops waiting; return its document.

        Raises:
            HttpError: The command has failed, or is still running.
        """
        reported = asyncio.Event()
        task = asyncio.create_task(self._perform(arguments, reported.set))
        task.add_done_callback(lambda _: reported.set())
        self._under_way.add(task)
        task.add_done_callback(self._under_way.discard)
        try:
            while not task.done():
                await asyncio.wait_for(reported.wait(), SECONDS_MAX)
                reported.clear()
        except TimeoutError:
            message = f"the change is still running: check it with `{PROGRAM} status`"
            raise HttpError(HTTPStatus.GATEWAY_TIMEOUT, message) from None
        code, out = task.result()
        document = _document(out)
        if code == 0:
            return document
        words = str(document.get("message") or "the command failed: see the gateway's log")
        status = _STATUS.get(code, HTTPStatus.INTERNAL_SERVER_ERROR)
        if document.get("error") == "no_such_node":
            status = HTTPStatus.NOT_FOUND
        raise HttpError(status, words)

    async def _perform(
        self, arguments: Sequence[str], on_report: Callable[[], None]
    ) -> tuple[int, bytes]:
        process = await asyncio.create_subprocess_exec(
            *self.command,
            "--json",
            *arguments,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            start_new_session=True,  # supervisord ends the gateway with all of its group
        )
        assert process.stdout is not None, "it is a pipe"
        assert process.stderr is not None, "it is a pipe"
        out, _ = await asyncio.gather(process.stdout.read(), _log(process.stderr, on_report))
        return await process.wait(), out


async def _log(reports: asyncio.StreamReader, on_report: Callable[[], None]) -> None:
    """Copy what a command reports to the log of the gateway."""
    while text := await reports.read(64 * 1024):
        on_report()
        with suppress(OSError):  # the disk is full
            sys.stderr.write(text.decode(errors="replace"))
            sys.stderr.flush()


def _document(out: bytes) -> Mapping[str, Any]:
    try:
        found = msgspec.json.decode(out)
    except msgspec.DecodeError:
        return {}
    return found if isinstance(found, dict) else {}
