"""Says what a command has left undone when Ctrl-C, SIGTERM or SIGHUP ends it, and what to run.

A command can provide details by adding a note to the KeyboardInterrupt.
"""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import NamedTuple

from raftcache.common.text.program import PROGRAM, PROGRAM_NAME

from .command import CommandCall


class Advice(NamedTuple):
    """What is left undone, and what to do about it."""

    left: str
    remedy: str


_REPEAT = "the same command completes it"
_CREDENTIALS = Advice(
    "the change may be incomplete",
    f"{PROGRAM_NAME} credentials list DIR   shows the valid credentials",
)


def _status() -> str:
    return f"{PROGRAM} status   shows the state of every node"


def _write(_call: CommandCall) -> Advice:
    return Advice("the write may have taken effect", f"{PROGRAM} get KEY   shows the value")


def _up(call: CommandCall) -> Advice | None:
    if call.options.foreground:  # It stops the cluster, and says so.
        return None
    if call.options.wipe:
        return Advice("the old data may be partly deleted, and the new nodes not ready", _REPEAT)
    return Advice(
        "not all nodes may be running yet",
        f"{PROGRAM} up   starts the other nodes, and applies the edits",
    )


def _down(call: CommandCall) -> Advice:
    data = ", and the data may be partly deleted" if call.options.wipe else ""
    return Advice(f"processes of the cluster may still run{data}", _REPEAT)


def _restart(call: CommandCall) -> Advice:
    remedy = f"{PROGRAM} start   starts the nodes that are down"
    if call.options.rolling:
        return Advice("the rolling restart is incomplete", f"{remedy}\n{_REPEAT}")
    return Advice("nodes may be down, or not restarted", remedy)


def _fault(undo: str) -> Callable[[CommandCall], Advice]:
    def advise(call: CommandCall) -> Advice:
        if call.options.duration is not None:
            return Advice("the fault is not in effect any more", _status())
        return Advice("the fault may be in effect", f"{_status()}\n{PROGRAM} {undo}   undoes it")

    return advise


def _membership(call: CommandCall) -> Advice:
    from ..hosting.folder.state import load

    if call.remote is not None:
        return Advice("the cluster may still make the change", _status())
    paths = call.paths_if_any
    state = None if paths is None else load(paths)
    if state is None or state.change is None:
        return Advice("no change is half done, but not all may have been made", _status())
    remedy = f"{PROGRAM} status   completes or undoes it, and shows the nodes"
    return Advice(f"`{state.change.words}` is unfinished", remedy)


def _snapshot(call: CommandCall) -> Advice | None:
    if call.options.what == "restore":
        deleted = ", and the old data may be deleted" if call.options.wipe else ""
        return Advice(f"the restore is incomplete{deleted}", _REPEAT)
    return Advice("the snapshot may not be saved", _REPEAT) if call.options.what == "save" else None


def _queue(call: CommandCall) -> Advice | None:
    if call.options.action not in {"retry", "discard", "clear"}:
        return None
    return Advice("only some of the jobs may have been changed", _REPEAT)


def _delete(call: CommandCall) -> Advice:
    if call.options.prefix is None:
        return _write(call)
    return Advice("only some of the keys may have been deleted", _REPEAT)


ADVICE: dict[str, Advice | Callable[[CommandCall], Advice | None]] = {
    "up": _up,
    "down": _down,
    "start": lambda _: Advice(
        "not all nodes may be running yet", f"{PROGRAM} start   starts the other nodes"
    ),
    "restart": _restart,
    "kill": _fault("start"),
    "stop": _fault("start"),
    "pause": _fault("resume"),
    "resume": Advice("nodes may still be paused", _REPEAT),
    **dict.fromkeys(("partition", "isolate", "link", "disk"), _fault("heal")),
    "heal": Advice("links and disks may still have faults", _REPEAT),
    **dict.fromkeys(("add", "remove", "replace", "scale"), _membership),
    "transfer": lambda _: Advice("the leader may have changed", _status()),
    "snapshot": _snapshot,
    "recover": Advice("the recovery is incomplete, and the old data is kept", _REPEAT),
    "export": Advice("the export is incomplete", _REPEAT),
    "import": Advice("only some of the keys may have been written", _REPEAT),
    **dict.fromkeys(("set", "incr", "append", "copy"), _write),
    "expire": lambda call: _write(call)._replace(
        remedy=f"{PROGRAM} ttl KEY   shows when the key expires"
    ),
    "delete": _delete,
    "queue": _queue,
    "init": lambda _: Advice("cluster.yaml may not be written", f"{PROGRAM} check   checks it"),
    "render": Advice(
        "not all files may be written", "the same command with --force writes all files"
    ),
    **{f"credentials {action}": _CREDENTIALS for action in ("create", "add", "replace", "revoke")},
}
"""The advice for each command. Unlisted commands change nothing, or clean up after themselves."""


@contextmanager
def explained_interruption(call: CommandCall, verb: str) -> Iterator[None]:
    """Print the advice for a command if a signal ends the block.

    Unless they are ignored, SIGTERM and SIGHUP interrupt the block like Ctrl-C, and then end the
    process.
    """
    if verb not in ADVICE or getattr(call.options, "dry_run", False):
        yield
        return
    received: list[int] = []

    def interrupt(number: int, _frame: FrameType | None) -> None:
        received.append(number)
        if len(received) == 1:  # A terminal that is closed may send several.
            raise KeyboardInterrupt

    is_main = threading.current_thread() is threading.main_thread()
    ending = (signal.SIGTERM, signal.SIGHUP) if is_main else ()
    handled = [number for number in ending if signal.getsignal(number) is signal.SIG_DFL]
    try:
        for number in handled:
            signal.signal(number, interrupt)
        yield
    except KeyboardInterrupt as interruption:
        _advise(call, verb, getattr(interruption, "__notes__", []))
        raise
    finally:
        for number in handled:
            if signal.getsignal(number) is interrupt:
                signal.signal(number, signal.SIG_DFL)
        if received:
            signal.raise_signal(received[0])


def _advise(call: CommandCall, verb: str, notes: list[str]) -> None:
    found = ADVICE[verb]
    advice = found if isinstance(found, Advice) else found(call)
    if advice is not None:
        lines = [f"\ninterrupted: {advice.left}", *notes, *advice.remedy.splitlines()]
        call.console.note("\n  ".join(lines))
