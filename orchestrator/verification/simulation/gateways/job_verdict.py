"""Judges what became of each job.

A job whose enqueue was confirmed runs once, or stays stored. Each loss and each repeat needs a
cause that the manual names, and that has affected this very job. The causes are taken from the
sockets, the committed log and the faults, never from the state of a gateway.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from ...checker.consumer_group import check_consumer_group
from ...checker.redis_jobs import describe_violations
from ..world.scheduler import Trace
from .client_socket import NEVER, ErrorReply, Exchange, exchanges_read_by, outcome_of
from .gateway import GatewayProcess
from .job_clients import RECORDS, STARTED, Job, JobLog, name_in
from .observer import KEEP_US, HeldPop, Observer
from .redis_client import DEADLINE_US

ALLOWED: Final = "allowed "
"""The names of the counters of allowed losses, repeats and delays begin like this."""
GRACE_US: Final = 30_000
"""A gateway may wait twice this much longer for records: it releases pops in batches, and first
reads the records that have arrived."""
DRAIN_LEFT_US: Final = 990_000
"""A stopping gateway gives the worker of its last job a second to record it."""
OUTAGE_US: Final = 2_000_000
"""A shorter outage is a failover, for which a stop must wait."""
SESSION_US: Final = 15_000_000
SILENCE_US: Final = 8_000_000
"""A gateway renews its session long before its end, so a shorter outage can't end it."""
ACKNOWLEDGE_US: Final = 10_000_000
"""While all replies are in time, an acknowledgement waits for at most two other requests."""
ROUND_TRIPS: Final = 3
"""An acknowledgement is overdue once so many writes were confirmed, one after the other."""
SLACK_US: Final = 500_000
"""The time for the pauses of a gateway between its checks and its retries."""


class JobVerdict:
    """The verdict on the jobs of a run that has ended. It counts allowed cases in ``record``."""

    def __init__(
        self, log: JobLog, observer: Observer, processes: list[GatewayProcess], record: Trace
    ) -> None:
        self._log = log
        self._observer = observer
        self._record = record
        self._writes: dict[GatewayProcess, list[Exchange]] = {}
        """The job writes and lookups that each process has read, in that order."""
        self._handouts: defaultdict[str, list[Exchange]] = defaultdict(list)
        """The replies to ``BRPOP`` with each job, also those that no worker has received."""
        self._lost_moves: list[str] = []
        """The job of each move whose worker got no result; "" if the gateway had none either."""
        self._held: defaultdict[str, list[HeldPop]] = defaultdict(list)
        for pop in observer.pops.values():
            self._held[pop.job].append(pop)
        for process in processes:
            self._read_sockets(process)

    def errors(self) -> list[str]:
        """Return a sentence for each kind of violation."""
        jobs = self._log.jobs.values()
        found = [(what, job.name) for job in jobs for what in self._violations(job)]
        if found:
            self._tell_story(self._log.jobs[found[0][1]])
        return describe_violations(found, len(jobs)) + check_consumer_group(self._log.group)

    def _tell_story(self, job: Job) -> None:
        """End the trace with what has happened to a job, which may have been long ago."""
        pops = dict.fromkeys(self._handouts[job.name] + job.runs)
        exchanges = (*job.enqueues, *pops, *job.records.values())
        story = [(min(each.answered_us, each.socket.closed_us), str(each)) for each in exchanges]
        for pop in self._held[job.name]:
            end = (
                "ended with its session"
                if pop.has_ended_with_session
                else "was acknowledged or requeued"
            )
            story.append((pop.begin_us, f"a pop was committed at {pop.begin_us}"))
            story.append((pop.end_us, f"the pop {end} at {pop.end_us}"))
        for _, line in sorted(story):
            self._record.message(f"{job.name}: {line}".replace(f" {NEVER}", " never"))

    def _read_sockets(self, process: GatewayProcess) -> None:
        read = exchanges_read_by(process)
        writes = [each for each in read if each.purpose in {"record", "lookup", "write", "enqueue"}]
        self._writes[process] = sorted(writes, key=lambda write: write.read_us)
        for pop in read:
            reply = pop.replies[0] if pop.replies else ErrorReply("UNCERTAIN")
            if pop.purpose == "pop" and isinstance(reply, list):
                self._handouts[name_in(reply[1])].append(pop)
            elif pop.purpose == "move" and pop.outcome == "unknown" and reply is not None:
                self._lost_moves.append("" if outcome_of(reply) == "unknown" else name_in(reply))

    def _violations(self, job: Job) -> Iterator[str]:
        outcomes = [enqueue.outcome for enqueue in job.enqueues]
        copies = len(outcomes) - outcomes.count("failed")
        is_stored = any(job.name in self._observer.stored(key) for key in (RECORDS, STARTED))
        if not copies and (job.runs or is_stored or self._held[job.name]):
            yield "a job was stored although its enqueue was refused"
        elif job.queue == "group":  # The checker of consumer groups judges these.
            for _ in job.runs[1:]:
                self._allow("repeat", "a consumer claimed the entry")
        elif len(job.runs) > 1:
            yield from self._judge_repeats(job, copies)
        elif not job.runs and is_stored:
            if not self._allow("delay", self._why_stored(job)):
                yield "a job was recorded or moved although no reply was lost"
        elif not job.runs and "ok" in outcomes and not self._allow("loss", self._why_lost(job)):
            yield "a job was lost"
        if copies == 1 and any(map(self._is_overdue, self._handouts[job.name])):
            yield "a pop stayed unacknowledged although the cluster answered"
        if copies == 1 and any(map(self._is_premature, self._handouts[job.name][-1:])):
            yield "a pop was acknowledged before a write of its window was answered"

    def _allow(self, what: str, cause: str) -> bool:
        """Count a case if it has a cause; return whether it has."""
        if cause:
            self._record.counts[f"{ALLOWED}{what}: {cause}"] += 1
        return bool(cause)

    # Losses and delays

    def _why_lost(self, job: Job) -> str:
        """Return why a job may be lost after its last pop; "": it must not be lost."""
        held = self._held[job.name]
        last = [pop for pop in self._handouts[job.name] if self._held_for(pop) is held[-1]]
        if not last or held[-1].end_us < _release_us(pop := last[-1]):
            return ""
        if held[-1].has_ended_with_session:  # Only an acknowledged pop may be lost.
            return ""
        if not pop.is_received:
            return "the connection broke after the reply had left" if pop.has_left_host else ""
        record = job.records[pop]
        is_broken = record.socket.is_broken or record.socket.is_stalled
        if record.last_read_us == NEVER and is_broken:
            return "the connection of the record broke before the gateway read it"
        has_left = record.socket.closed_us < min(record.answered_us, pop.socket.process.closing_us)
        if record.purpose == "lookup" and has_left:
            return "the worker's socket timed out or broke during its lookup"
        if record.purpose == "lookup" and record.replies and not record.is_received:
            # To the gateway, this looks like a worker that has got the reply and run the job.
            return "the connection broke after the gateway had answered the lookup"
        was_cut_short = pop.socket.process.closing_us < pop.answered_us + DRAIN_LEFT_US
        is_late = record.arrived_us >= _release_us(pop) and not was_cut_short
        return "the record did not arrive in time, and failed" if is_late else ""

    def _why_stored(self, job: Job) -> str:
        """Return why a job may wait among the started jobs without having run."""
        if any(record.outcome == "unknown" for record in job.records.values()):
            return "the reply to the record was lost"
        for name in (job.name, "") if job.queue == "move" else ():
            if name in self._lost_moves:
                self._lost_moves.remove(name)
                return "the reply to the move was lost"
        return ""

    # Repeats

    def _judge_repeats(self, job: Job, copies: int) -> Iterator[str]:
        """Each run but the last needs a cause, or else a further copy from the producer."""
        runs = job.runs
        if job.queue != "move":
            runs = sorted(runs, key=lambda pop: self._held_for(pop).begin_us)
        for pop in runs[:-1]:
            if job.queue != "move" and self._allow("repeat", self._why_requeued(pop)):
                continue
            copies -= 1
            if not self._allow("repeat", "the producer retried" if copies > 0 else ""):
                yield "a job ran twice"

    def _why_requeued(self, pop: Exchange) -> str:
        """Return why a delivered job may have been requeued; "": it must not have been."""
        held, process = self._held_for(pop), pop.socket.process
        if process.was_killed and held.has_ended_with_session:
            return "the gateway died"
        if any(_may_be_dropped_record(write, pop) for write in self._writes_in_window(pop)):
            return "the gateway dropped a write that may have been the record"
        if held.has_ended_with_session and self._may_lose_session(process, held):
            return "the gateway lost its session"
        end_us = min(process.ended_us, held.end_us)
        # Slow replies can only keep a stop from committing its last acknowledgements.
        trouble_us = (
            self._observer.slow_us if held.has_ended_with_session else self._observer.outage_us
        )
        if trouble_us(process, process.stop_us, end_us) >= OUTAGE_US:
            return "the gateway stopped during an outage or slow replies"
        return ""

    def _may_lose_session(self, process: GatewayProcess, held: HeldPop) -> bool:
        """Return whether renewals may have failed. Slow replies alone must not end a session."""
        begin_us, end_us = held.begin_us - SESSION_US, held.end_us
        has_lost_requests = self._observer.outage_us(process, begin_us, end_us) > 0 or any(
            begin_us <= at <= end_us for at in process.breaks_us
        )
        return has_lost_requests and self._observer.slow_us(process, begin_us, end_us) >= SILENCE_US

    def _writes_in_window(self, pop: Exchange) -> list[Exchange]:
        """Return the job writes for whose replies the acknowledgement of a pop may wait."""
        process = pop.socket.process
        end_us = process.awake_at(process.awake_at(_release_us(pop)) + GRACE_US) + GRACE_US
        begun = (each for each in self._writes[process] if each.read_us <= end_us)
        return [each for each in begun if pop.answered_us <= each.last_read_us]

    # Acknowledgements

    def _is_premature(self, pop: Exchange) -> bool:
        """Return whether the acknowledgement of a job's last pop has overtaken a write.

        The write may have waited for the cluster, or for the gateway to read the rest of it.
        """
        held = self._held_for(pop)
        is_acknowledged = held is self._held[held.job][-1] and not held.has_ended_with_session
        if not is_acknowledged or _next_pop_us(pop) <= held.end_us:
            return False
        return any(
            pop.answered_us < write.read_us < _release_us(pop) and held.end_us < write.answered_us
            for write in self._writes[pop.socket.process]
            if write.outcome == "ok"
        )

    def _is_overdue(self, pop: Exchange) -> bool:
        """Return whether a pop stayed unacknowledged for longer than the cluster can explain.

        Without this check, a gateway could delay its acknowledgements for as long as it likes, and
        its death would excuse all these repeats.
        """
        process, end_us = pop.socket.process, self._held_for(pop).end_us
        answers_us = [write.answered_us for write in self._writes_in_window(pop)]
        due_us = process.awake_at(min(max([_release_us(pop), *answers_us]), _next_pop_us(pop)))
        if not pop.has_left_host or end_us <= due_us + SLACK_US:
            return False
        begin_us, late_us = pop.answered_us - DEADLINE_US, due_us + ACKNOWLEDGE_US
        is_late = min(end_us, process.stop_us, process.ended_us) > late_us
        if is_late and self._longest_wait_us(process, begin_us, late_us) < DEADLINE_US:
            return True
        is_retried = self._longest_wait_us(process, begin_us, end_us) > SLACK_US
        return end_us > self._overtaken_us(process, due_us, is_retried=is_retried)

    def _overtaken_us(self, process: GatewayProcess, due_us: float, *, is_retried: bool) -> float:
        """Return when later writes have shown that an acknowledgement could have been committed.

        With ``is_retried``, an earlier acknowledgement may have had to wait for its deadline.
        """
        times_us = [due_us + SLACK_US]
        for write in self._writes[process]:
            is_confirmed = write.outcome == "ok" and write.purpose != "lookup"
            if is_confirmed and write.read_us >= times_us[-1]:
                times_us.append(write.answered_us)
        if len(times_us) <= ROUND_TRIPS:
            return NEVER
        retried_us = times_us[1] + DEADLINE_US * is_retried
        end_us = max(times_us[ROUND_TRIPS], retried_us) + SLACK_US
        # A few writes can slip through between two outages, while the gateway pauses to retry.
        return NEVER if self._observer.outage_us(process, times_us[1], end_us) else end_us

    def _longest_wait_us(self, process: GatewayProcess, begin_us: float, end_us: float) -> float:
        """Return the longest wait of a job write in a period; infinity if there was an outage."""
        if self._observer.outage_us(process, begin_us, end_us):
            return NEVER
        waits_us = (
            write.answered_us - write.read_us
            for write in self._writes[process]
            if write.read_us < end_us and min(write.answered_us, write.socket.closed_us) > begin_us
        )
        return max(waits_us, default=0)

    def _held_for(self, pop: Exchange) -> HeldPop:
        """Return the time in which the store has kept the job of a reply."""
        held = [
            each
            for each in self._held[name_in(pop.replies[0][1])]
            if each.process is pop.socket.process and each.begin_us <= pop.answered_us
        ]
        assert held, f"the store keeps a popped job until its reply is sent: {pop.replies}"
        return held[-1]


def _release_us(pop: Exchange) -> float:
    """Return when the gateway stops waiting for the record of a delivered job."""
    end_us = min(pop.answered_us + KEEP_US, pop.socket.closed_us, pop.socket.process.closing_us)
    return max(pop.answered_us, end_us)


def _next_pop_us(pop: Exchange) -> float:
    """Return when the gateway read the next pop of the same connection."""
    exchanges = pop.socket.exchanges
    later = exchanges[exchanges.index(pop) + 1 :]
    return next((each.read_us for each in later if each.purpose == "pop"), NEVER)


def _may_be_dropped_record(write: Exchange, pop: Exchange) -> bool:
    """Return whether a write got no final reply before the pop's connection popped again.

    An enqueue or a lookup whose client has given up or timed out counts only during a stop.
    """
    reply = write.replies[-1] if write.replies else None
    if write.replies and not (isinstance(reply, ErrorReply) and reply.gives_up):
        return False
    socket = write.socket
    is_stopping = socket.process.closing_us < write.answered_us
    has_given_up = socket.closed_us < NEVER or bool(write.replies)
    is_exempt = write.purpose in {"enqueue", "lookup"} and has_given_up and not is_stopping
    # A stop drops the write before its client can notice that, and send another pop.
    dropped_us = min(write.answered_us, socket.closed_us, socket.process.closing_us)
    return not is_exempt and dropped_us <= _next_pop_us(pop)
