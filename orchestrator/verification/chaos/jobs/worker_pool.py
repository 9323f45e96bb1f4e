"""The worker processes of ``load.work_queue``."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from ...checker.work_queue import Attempt
from ..injection.process_pool import ProcessPool

KINDS: Final = {"blocking-worker": "blocking", "asyncio-worker": "asyncio"}
"""The client of each worker, by its name."""
PROGRAM: Final = ("-m", f"{__package__}.queue_worker")


class WorkerPool(ProcessPool):
    """A worker for each client. They append to ``attempts.jsonl`` and their logs in ``logs``."""

    def __init__(self, endpoints: Sequence[str], timeout_s: float, logs: Path) -> None:
        arguments = (",".join(endpoints), str(timeout_s))
        programs = {name: (*PROGRAM, kind, *arguments) for name, kind in KINDS.items()}
        super().__init__(programs, logs, logs / "attempts.jsonl")

    def attempts(self) -> list[Attempt]:
        """Return all attempts, after :meth:`stop`."""
        return msgspec.json.Decoder(Attempt).decode_lines(self._output.read_bytes())
