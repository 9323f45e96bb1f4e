"""The files that commands read and write; ``-`` is standard input or output."""

import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

from ..admin.snapshots import refuse_target
from ..errors import CheckFailed, OrchestratorError, UsageError
from ..files import naming_full_temporary_folder, open_private, temporary_folder
from ..hosting.folder.paths import describe_non_file
from ..progress import ProgressNotes
from ..units import format_size
from .console import Console, closed_streams

_COPIED_BYTES = 1024 * 1024


def is_standard_output(name: str) -> bool:
    """Return whether a command is to write its data to standard output."""
    return name in {"-", "/dev/stdout"}


def is_stream(name: str) -> bool:
    """Return whether an output is standard output, a pipe or a device, which can't be replaced."""
    return is_standard_output(name) or Path(name).is_fifo() or Path(name).is_char_device()


def is_discarded(name: str) -> bool:
    """Return whether an output leads to /dev/null."""
    return Path("/dev/stdout" if name == "-" else name).resolve() == Path("/dev/null")


def standard_output(console: Console) -> IO[bytes]:
    """Return standard output for data; raise :class:`UsageError` if it can't be used."""
    if console.as_json:
        raise UsageError("--json and the data can't both use standard output; name a FILE")
    if "stdout" in closed_streams:
        raise UsageError("standard output is closed; name a FILE")
    return sys.stdout.buffer


@contextmanager
def open_output(name: str, console: Console, *, force: bool) -> Iterator[IO[bytes]]:
    """Open a file for writing. A regular file is private, and gets its name when it is complete.

    Raises:
        UsageError: the file exists and ``force`` is not set, or its folder does not exist.
        CheckFailed: the file can't be written.
    """
    if is_standard_output(name):
        yield standard_output(console)
        sys.stdout.flush()
        return
    path = Path(name)
    try:
        if is_stream(name):
            with path.open("wb") as file:
                yield file
        else:
            refuse_target(path, force=force)
            with open_private(path.resolve()) as file:
                yield file
                refuse_target(path, force=force)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise CheckFailed(f"{name} can't be written: {error.strerror}") from error


@contextmanager
def open_input(name: str, notes: ProgressNotes) -> Iterator[IO[bytes]]:
    """Open a file so that it can be read several times. A pipe is copied to a temporary file.

    Raises:
        UsageError: the file can't be read.
        CheckFailed: the copy can't be written.
    """
    with ExitStack() as stack:
        file = _open(name, stack)
        if file.seekable() and file.tell() == 0:
            yield file
            return
        copy = stack.enter_context(tempfile.TemporaryFile())
        _copy(name, file, copy.fileno(), notes)
        yield copy


@contextmanager
def input_path(name: str, notes: ProgressNotes) -> Iterator[Path]:
    """Yield the path of a file, or of a temporary copy of standard input or a pipe.

    Raises:
        UsageError: the stream can't be read, or is empty.
        CheckFailed: the copy can't be written.
    """
    if name != "-" and not Path(name).is_fifo():
        try:
            yield Path(name)
        except OrchestratorError as error:
            if Path(name).is_file() and not os.access(name, os.R_OK):
                error.hint = "name - instead, and send the file to standard input: - < FILE"
            raise
        return
    with ExitStack() as stack:
        path = stack.enter_context(temporary_folder()) / "input"
        with path.open("wb") as copy:
            _copy(name, _open(name, stack), copy.fileno(), notes)
        if not path.stat().st_size:
            raise UsageError(
                f"{describe_input(name)} is empty",
                nothing_was="done",
                hint="`docker exec` and `kubectl exec` pass their input on only with -i",
            )
        try:
            yield path
        except OrchestratorError as error:
            error.reason = error.reason.replace(str(path), describe_input(name))
            raise


def describe_input(name: str) -> str:
    """Return the name of an input for messages."""
    return "standard input" if name == "-" else name


def _open(name: str, stack: ExitStack) -> IO[bytes]:
    if name == "-" and ("stdin" in closed_streams or sys.stdin.isatty()):
        raise UsageError("name a FILE, or send the data to standard input")
    try:
        return sys.stdin.buffer if name == "-" else stack.enter_context(Path(name).open("rb"))
    except OSError as error:
        is_folder = isinstance(error, IsADirectoryError)
        reason = describe_non_file(Path(name)) if is_folder else error.strerror
        raise UsageError(f"{name} can't be read: {reason}") from error


def _copy(name: str, source: IO[bytes], descriptor: int, notes: ProgressNotes) -> None:
    """Copy an input through a buffer of its own, whose flush can't fail again later."""
    os.set_blocking(source.fileno(), True)  # otherwise a pause would look like the end
    try:
        with naming_full_temporary_folder(), open(descriptor, "wb", closefd=False) as copy:
            while data := source.read(_COPIED_BYTES):
                copy.write(data)
                notes.say(f"received {format_size(copy.tell())}")
    except OSError as error:
        raise CheckFailed(
            f"{describe_input(name)} can't be copied to {tempfile.gettempdir()}: {error.strerror}"
        ) from error
    os.lseek(descriptor, 0, os.SEEK_SET)
