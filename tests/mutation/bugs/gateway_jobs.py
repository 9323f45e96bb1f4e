"""Seeded bugs with which the Redis gateway loses or repeats jobs."""

from ..bug import bug, in_gateway

_KEPT_POPS = "blocking.kept_pops:KeptPops"

GATEWAY_JOB_BUGS = (
    bug(
        "refuses a worker's write on a full disk",
        "a full disk only delays jobs",
        in_gateway(
            "backend.backend:Backend.note_lack_of_space",
            'if not (isinstance(error, NoSpace) or error.extra.get("has_job_reserve")):',
            'if isinstance(error, NoSpace) or not error.extra.get("has_job_reserve"):',
        ),
    ),
    bug(
        "acknowledges a pop while its record waits",
        "an acknowledgement never overtakes a record",
        in_gateway(
            f"{_KEPT_POPS}._acknowledge_answered",
            "lasts[bisect_right(firsts, pop.window_end)] < pop.window_start",
            "True",
        ),
    ),
    bug(
        "acknowledges a pop while its record is left unread",
        "unread input of a job database counts as an unanswered write",
        in_gateway(
            "connections.unanswered_writes:UnansweredWrites._has_unread_input",
            "self._resumed_at == math.inf or is_awaited",
            "False",
        ),
    ),
    bug(
        "acknowledges no pop while replies are too slow for a probe",
        "slow replies repeat no job",
        in_gateway(
            f"{_KEPT_POPS}._end_window",
            "self._released[pop] = None",
            "self._released[pop] = None\nself._backend.needs_probe = True",
        ),
        in_gateway(
            "blocking.unacknowledged:UnacknowledgedPops._resolve_all",
            "if quorum.is_recovering:",
            "if getattr(self._backend, 'needs_probe', False):\n"
            "    await quorum.check()\n"
            "    self._backend.needs_probe = not quorum.is_reached\n"
            "if getattr(self._backend, 'needs_probe', False) or quorum.is_recovering:",
        ),
    ),
    bug(
        "takes a probe for the answer to a record when it stops",
        "an acknowledgement never overtakes a record, also at the end of an outage",
        in_gateway(
            f"{_KEPT_POPS}._check_released",
            "await asyncio.sleep(CHECK_SECONDS)",
            "await asyncio.sleep(CHECK_SECONDS)\n"
            "quorum = self._backend.quorum\n"
            "if self.is_stopping and monotonic() > self._backend._full_until:\n"
            "    await quorum.check()\n"
            "    for pop in list(self._released) if quorum.is_reached else ():\n"
            "        self._finish(pop, is_acknowledged=True)",
        ),
        in_gateway(
            f"{_KEPT_POPS}.on_dropped",
            "for pop in list(self._pops.values()):",
            "backend = self._backend\n"
            "is_fine = not backend.quorum.is_recovering and monotonic() > backend._full_until\n"
            "for pop in () if self.is_stopping and is_fine else list(self._pops.values()):",
        ),
    ),
)
