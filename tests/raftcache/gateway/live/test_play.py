"""Which play the live page shows."""

import os
import time

import msgspec
import pytest

from raftcache.common.process.environment import RUN_ID_VARIABLE
from raftcache.common.system.process_state import identify
from raftcache.gateway.live.play import VERDICT_SECONDS, shown_play
from raftcache.monitoring.play import PLAY_FILE, PlayState


@pytest.mark.parametrize(
    ("run_id", "phase", "age_s", "is_shown"),
    [
        ("present", "finished", 0, True),
        ("present", "finished", VERDICT_SECONDS + 1, False),
        ("present", "playing", VERDICT_SECONDS + 1, True),
        ("earlier", "finished", 0, False),
    ],
)
def test_a_lecture_stays_but_an_old_verdict_does_not(
    tmp_path, monkeypatch, run_id, phase, age_s, is_shown
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(RUN_ID_VARIABLE, "present")
    play = PlayState(
        name="tour",
        process=identify(os.getpid()),
        run_id=run_id,
        phase=phase,
        is_cleaned_up=phase == "finished",
    )
    (tmp_path / PLAY_FILE).write_bytes(msgspec.json.encode(play))
    os.utime(PLAY_FILE, (0, time.time() - age_s))

    assert (shown_play() is not None) == is_shown
