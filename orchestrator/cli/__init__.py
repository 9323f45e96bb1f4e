"""The command line of the orchestrator.

Only the modules of the given command are imported, so that it starts quickly. Results go to stdout,
progress and errors to stderr. With ``--json`` stdout has one JSON document, whatever the outcome
is.
"""

import io
import os
import signal
import sys
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from types import FrameType
from typing import TYPE_CHECKING

from raftcache.common.process.imports import permanent_imports
from raftcache.common.process.signals import unblock_signals
from raftcache.common.system.cluster_support import CAN_RUN_CLUSTER

from ..errors import EXIT_BROKEN_PIPE, EXIT_INTERRUPTED, EXIT_OUTPUT_FAILED, UnsupportedSystem
from .blocking_output import OutputFailed, make_output_blocking

if TYPE_CHECKING:
    from sys import UnraisableHookArgs

_INTERRUPT_AGAIN_SECONDS = 0.01


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command; return its exit code. No exception escapes."""
    if not CAN_RUN_CLUSTER:
        return _refuse_system(sys.argv[1:] if arguments is None else arguments)
    outcome = "the command was interrupted, and"
    try:
        if arguments is None:
            unblock_signals()
            _use_utf8()
        _allow_own_access()
        _open_closed_streams()
        if arguments is None:
            make_output_blocking()
        if os.getpid() == 1:
            from .first_process import run_in_child

            code = run_in_child()
            if code is not None:
                return code
        _escape_unknown_characters()
        with permanent_imports() if arguments is None else nullcontext():
            from .dispatch import run

        _handle_interrupts()
        try:
            code = run(list(sys.argv[1:] if arguments is None else arguments))
            outcome = f"the command ended with exit code {code}, but"
            return code
        finally:
            _flush()
    except KeyboardInterrupt:
        sys.stderr.write("\n")
        return EXIT_INTERRUPTED
    except BrokenPipeError:
        # the reader has closed the pipe, as `head` does
        _discard_output()
        return EXIT_BROKEN_PIPE
    except OutputFailed as error:
        with suppress(OSError):  # stderr may be on the same disk
            sys.stderr.write(f"{outcome} its output could not be written: {error.strerror}\n")
        _discard_output()
        return EXIT_OUTPUT_FAILED
    finally:
        _ignore_interrupts()


def _refuse_system(arguments: Sequence[str]) -> int:
    """Print that this operating system is not supported, and return the exit code.

    The modules of the commands can't even be imported on such a system.
    """
    from .console import Console
    from .registry import LISTED

    verb = next((word for word in arguments if word in LISTED), "help")
    error = UnsupportedSystem()
    console = Console(verb, as_json="--json" in arguments)
    console.error(error.code, error.message, error.hint, error.exit_code)
    return error.exit_code


def _handle_interrupts() -> None:
    """Handle Ctrl-C, and make sure that none is lost.

    Python can't raise KeyboardInterrupt inside some callbacks of the interpreter, which every
    import uses. It prints a warning and continues. The interrupt is then repeated a moment later.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:  # bin/start.py
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if sys.unraisablehook is sys.__unraisablehook__:
        signal.signal(signal.SIGALRM, _interrupt_again)
        sys.unraisablehook = _on_unraisable


def _on_unraisable(unraisable: "UnraisableHookArgs") -> None:
    if issubclass(unraisable.exc_type, KeyboardInterrupt):
        signal.setitimer(signal.ITIMER_REAL, _INTERRUPT_AGAIN_SECONDS)
    else:
        sys.__unraisablehook__(unraisable)


def _ignore_interrupts() -> None:
    """Ignore Ctrl-C while the interpreter exits: there is nothing left to interrupt."""
    if sys.unraisablehook is _on_unraisable:
        signal.setitimer(signal.ITIMER_REAL, 0)
        sys.unraisablehook = sys.__unraisablehook__
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, signal.SIG_DFL)


def _interrupt_again(_number: int, _frame: FrameType | None) -> None:
    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:  # a command that cleans up ignores it
        raise KeyboardInterrupt


def _flush() -> None:
    try:
        sys.stdout.flush()
        sys.stderr.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        raise OutputFailed(error.errno, error.strerror) from error


def _discard_output() -> None:
    """Discard buffered output, which Python would complain about at exit."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            os.dup2(nowhere, stream.fileno())
    os.close(nowhere)


def _use_utf8() -> None:
    """Restart in Python's UTF-8 mode if the locale has another encoding.

    Paths are written to settings that processes with another locale read.
    """
    if sys.getfilesystemencoding() != "utf-8" and not sys.flags.utf8_mode:
        arguments = [sys.executable, "-X", "utf8", *sys.orig_argv[1:]]
        os.execv(sys.executable, arguments)  # noqa: S606 - our own arguments, no shell


def _allow_own_access() -> None:
    """Make sure that we can use the folders that we create, even with `umask 177`."""
    os.umask(os.umask(0o077) & 0o077)


def _escape_unknown_characters() -> None:
    """Write characters that the encoding of the output lacks as escape sequences."""
    if not isinstance(sys.stdout, io.TextIOWrapper):
        return
    if sys.stdout.errors == "strict" or sys.stdout.encoding.lower() != "utf-8":
        sys.stdout.reconfigure(errors="backslashreplace")


def _open_closed_streams() -> None:
    """Redirect closed standard streams to /dev/null, before a socket gets their number."""
    from .console import closed_streams

    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:
            closed_streams.add(name)
            nowhere = os.open(os.devnull, os.O_RDWR)  # the lowest free number, which is its own
            mode = "r" if name == "stdin" else "w"
            setattr(sys, name, os.fdopen(nowhere, mode, closefd=False))
