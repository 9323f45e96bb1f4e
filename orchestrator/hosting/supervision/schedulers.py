"""Delays a planned stop of the gateway while job schedulers enqueue due jobs.

SIGUSR1 announces the stop. The gateway then gives schedulers no due jobs for a few seconds, and
reports what they have not pushed yet. Nothing has to be undone if this command fails or is killed.
"""

import signal
import time

import msgspec

from raftcache.common.system.process_details import arguments_of
from raftcache.common.system.process_state import Process, identify, is_alive, send
from raftcache.common.text.program import PROGRAM
from raftcache.gateway.settings import Report, SchedulerWait, report_path

from ...errors import TryAgain
from ...progress import REPORT_WAIT, ProgressNotes, polling
from ..config.spec import GATEWAY
from ..folder.paths import Paths
from ..processes.runs import belongs_to

ANSWER_SECONDS = 5.0
"""A gateway that takes longer to report is stuck, so its schedulers make no progress either."""
BLOCKED_SECONDS = 2.0
"""A shorter wait for space or a majority may be over already, or workers may be freeing memory."""
PAUSE_SECONDS = 0.1


class SchedulerBlocked(TryAgain):
    """The gateway was not stopped, because a scheduler can't push its due jobs."""


def await_schedulers(paths: Paths) -> None:
    """Wait until the gateway can stop without losing due jobs. That holds for a few seconds.

    Raises:
        SchedulerBlocked: a push waits for space or for a majority.
    """
    report = read_report(paths)
    if report is None or report.announced_stops is None or not belongs_to(report.pid, paths.run):
        return
    process = identify(report.pid)
    if process is None or "raftcache.gateway" not in arguments_of(process.pid):
        return
    notes = ProgressNotes(REPORT_WAIT.get())
    previous, changed_at = None, 0.0
    while wait := _announce_stop(paths, process):
        if wait != previous:
            previous, changed_at = wait, time.monotonic()
        if wait.obstacle and time.monotonic() - changed_at > BLOCKED_SECONDS:
            raise SchedulerBlocked(
                f"the gateway was not stopped, because jobs would be lost: {wait}",
                hint=f"{PROGRAM} status   shows what is missing; then repeat the command\n"
                f"{PROGRAM} kill gateway   forces the stop, and loses these jobs",
            )
        notes.say(f"waiting to stop the gateway: {wait}")
        time.sleep(PAUSE_SECONDS)


def read_report(paths: Paths) -> Report | None:
    """Return the latest report of a gateway, whose process may have ended since."""
    try:
        return msgspec.json.decode(report_path(paths.settings(GATEWAY)).read_bytes(), type=Report)
    except (OSError, msgspec.DecodeError):
        return None


def _announce_stop(paths: Paths, process: Process) -> SchedulerWait | None:
    before = read_report(paths)
    send(process, signal.SIGCONT)  # A paused gateway can't answer.
    send(process, signal.SIGUSR1)
    for _ in polling(ANSWER_SECONDS, 0.005):
        if not is_alive(process):
            break
        report = read_report(paths)
        if report and (before is None or report.announced_stops != before.announced_stops):
            return report.wait
    return None
