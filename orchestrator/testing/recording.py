"""Recording clients for tests, and the check of their operations."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from ..files import open_private
from ..verification.chaos.load.recording import HistoryRecorder, Recordable, Text
from ..verification.chaos.load.recording import RecordingClient as _RecordingClient
from ..verification.checker.check import Judgement, judge
from ..verification.checker.history import History, HistoryWriter
from ..verification.checker.linearizability import Verdict

__all__ = ["Recordable", "Recording", "RecordingClient", "Text", "assert_linearizable"]
__tracebackhide__ = True
"""For pytest: a test that fails shows its own lines, not those of this file."""

_RECORDED = "get, get_record, set, write, delete and incr"


class Recording(HistoryRecorder):
    """The operations of the recording clients of one test."""

    def history(self) -> History:
        """Return all operations.

        Raises:
            AssertionError: nothing was recorded, or a client still has a call in progress.
        """
        if self.in_progress:
            busy = ", ".join(sorted(set(self.in_progress.copy().values()))[:5])
            raise AssertionError(
                f"a recording client still has a call in progress ({busy}): join the threads that"
                " use it before the linearizability check, or its operation would be missing"
            )
        if not self.operations:
            raise AssertionError(
                "nothing was recorded, so there is nothing to check: let your threads work "
                "with raft_cluster.recording_client(), or wrap the client of your service "
                "with raft_cluster.recording_client(wrapping=client)"
            )
        return History(self.header, tuple(self.operations))


class RecordingClient(_RecordingClient):
    """Wraps a client and records its operations.

    It has only the methods whose operations are recorded: other calls could not be checked.
    """

    def __getattr__(self, name: str) -> Any:
        """Refuse methods whose operations would not be recorded."""
        if name.startswith("__"):
            raise AttributeError(name)
        raise AttributeError(
            f"a recording client has no `{name}`: it records {_RECORDED}, and what is not "
            "recorded can't be checked. For anything else use raft_cluster.client(), with keys "
            "that no recording client writes"
        )


def assert_linearizable(recorded: History, place: Path) -> None:
    """Check that a history is linearizable; if not, write it to ``place``.

    Raises:
        AssertionError: it is not linearizable, or the check could not be completed.
    """
    judgement = judge(recorded)
    if judgement.verdict is Verdict.VALID:
        return
    with open_private(place) as file:
        writer = HistoryWriter(file, recorded.header)
        for operation in recorded.operations:
            writer.write(operation)
    raise AssertionError("\n".join(_complaints(judgement, place)))


def _complaints(judgement: Judgement, place: Path) -> Iterable[str]:
    if judgement.verdict is Verdict.INVALID:
        yield "the recorded operations are not linearizable"
        for violation in judgement.violations:
            yield f"  {violation.sentence}"
        yield "if a client that is not recorded wrote to these keys, record that client, too."
        yield "Otherwise this is a defect of the cluster: please report it"
    else:
        keys = len([fault for fault in judgement.check.faults if fault.verdict is Verdict.UNKNOWN])
        yield f"the check for linearizability was given up: {keys} keys took too long"
        yield "spread the operations over more keys, or let fewer clients work at once"
    yield f"all operations: {place}"
