"""The state of a scenario that `chaos play` runs, for the live page and for `status`.

The command replaces one file in the cluster's folder `run` whenever the state changes. The file
stays after the play, so that its verdict can still be shown.
"""

from pathlib import Path
from typing import Final, Literal, TypeAlias

import msgspec

from raftcache.common.system.process_state import Process, is_alive

PLAY_FILE: Final = "play.json"

Phase: TypeAlias = Literal["playing", "checking", "finished", "interrupted", "killed"]
"""``interrupted``: it ended early, and cleaned up. ``killed``: its process ended without that."""


class PlayState(msgspec.Struct, frozen=True, kw_only=True):
    """A play at one moment. Its texts come from the user's file, and must be shown as text."""

    name: str
    process: Process
    """The process of the command. It also tells one play from the next."""
    run_id: str
    """The run of the cluster, from `up` to `down`."""
    phase: Phase = "playing"
    caption: str = ""
    """The ``say`` of the present step; before the first step, the ``about`` of the scenario."""
    number: int = 0
    """The number of the present step, from 1; 0 before the first step."""
    steps: int = 0
    step: str = ""
    """What was done last, such as ``kill n2 (the leader of term 3)`` or ``n2 is started again``."""
    next_step: str = ""
    """What comes next, such as ``isolate leader`` or ``undo kill n2``; empty at the end."""
    waits_for_enter: bool = False
    leader_lost_ms: float | None = None
    """When a step last ended a leadership, on CLOCK_MONOTONIC. A failover counts from then."""
    verdict: Literal["", "ok", "violated", "unknown"] = ""
    """Empty until the play has finished. A missed expectation counts as ``violated``."""
    sentence: str = ""
    """The verdict in words, or why the play was interrupted."""
    prefix: str = ""
    """The prefix of the keys of its load, if it has one."""
    is_cleaned_up: bool = False
    """Whether its faults are undone, and its keys are deleted."""


def read_play(folder: Path, run_id: str | None) -> PlayState | None:
    """Return the present or last play of this run of the cluster, from its folder `run`.

    With None, it may be of an earlier run.
    """
    play = _read(folder)
    if play is None or run_id not in {None, play.run_id}:
        return None
    if play.phase not in {"playing", "checking"} or is_alive(play.process):
        return play
    if _read(folder) != play:  # It has ended in order meanwhile.
        return read_play(folder, run_id)
    return msgspec.structs.replace(play, phase="killed", next_step="", waits_for_enter=False)


def _read(folder: Path) -> PlayState | None:
    try:
        return msgspec.json.decode((folder / PLAY_FILE).read_bytes(), type=PlayState)
    except (OSError, msgspec.DecodeError):
        return None
