"""Tells the live page about the scenario that `chaos play` runs. The page can only watch it."""

import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from raftcache.common.process.environment import RUN_ID_VARIABLE, read_variable
from raftcache.common.text.program import PROGRAM
from raftcache.monitoring.play import PLAY_FILE, read_play

VERDICT_SECONDS: Final = 15 * 60
"""How long the end of a play is shown. An older verdict says little about the cluster."""


def shown_play() -> dict[str, Any] | None:
    """Return the field ``play`` of the event ``members``.

    supervisord starts the gateway in the folder that has the state of the play.
    """
    run_id = read_variable(RUN_ID_VARIABLE)
    if not run_id or (play := read_play(Path(), run_id)) is None:
        return None
    with suppress(OSError):
        if play.is_cleaned_up and time.time() > Path(PLAY_FILE).stat().st_mtime + VERDICT_SECONDS:
            return None
    fields: dict[str, Any] = msgspec.to_builtins(play)
    del fields["run_id"]
    if play.phase == "killed":
        fields["sentence"] = f"Its faults and keys may be left. Run `{PROGRAM} chaos repair`."
    return fields
