"""Carries out a membership change in steps that can be repeated after a crash.

The progress is stored before each step (``state.change``), and each step is idempotent. So a later
command can continue an interrupted change (:meth:`LocalExecutor.resume`), or discard a change that
was not requested yet.

First the cluster commits the change. Then new nodes start and become voters, and the processes of
removed nodes end.
"""

import time
from collections.abc import Sequence
from itertools import count

from raftcache.common.text.names import join_names
from raftcache.common.text.program import PROGRAM

from ...admin.cluster import PLANNED, Members, MembershipChange, NodeRecord
from ...admin.membership.change import ChangeExecutor, Outcome
from ...admin.observe.start_progress import StartProgress
from ...errors import CheckFailed, OrchestratorError, Unfinished, UsageError
from ...progress import Deadline
from ..folder.state import ClusterState
from .effects import MembershipEffects
from .plan import archive_name, node_order

LEARN_SECONDS = 60.0
"""How long a change without a time limit waits for new nodes that make no progress."""
POLL_SECONDS = 0.05


class LocalExecutor(ChangeExecutor):
    """Carries out one change, with processes and directories of this host."""

    _state: ClusterState
    _effects: MembershipEffects

    def begin(
        self,
        change: MembershipChange,
        records: Sequence[NodeRecord] = (),
        *,
        seconds: float | None = None,
    ) -> Outcome:
        """Store a change and carry it out; ``records`` describe the added nodes."""
        assert self._state.change is None, "one change at a time"
        self._state.nodes = sorted(
            [*self._state.nodes, *records], key=lambda record: node_order(record.name)
        )
        self._state.change = change
        self._effects.save()
        return self.resume(seconds)

    def resume(self, seconds: float | None = None) -> Outcome:
        """Continue the stored change; ``seconds`` None: for as long as new nodes make progress.

        Raises:
            Unfinished: the change was not finished in time. It stays stored, and can be continued.
            CheckFailed: a node can't start. Added nodes were removed again.
        """
        change = self._change()
        records = [self._state.node(name) for name in change.added]
        return super().begin(change, records, seconds=seconds)

    def _complete(
        self, change: MembershipChange, seconds: float | None
    ) -> tuple[Members, dict[str, str]]:
        kept = self._apply(change)
        self._effects.update_gateway()
        if change.added or change.replaced:
            self._await_votes(change, seconds)
        for name in change.removed:
            self._notify(f"{name} is removed, and its process has ended")
        members = self._effects.members()
        self._record_members(members)
        self._state.change = None
        self._effects.save()
        return members, kept

    def discard(self) -> None:
        """Discard a change that was not requested yet."""
        change = self._change()
        assert change.step == PLANNED, "what was asked for may be done"
        self._remove_records(change.added)
        self._state.change = None
        self._effects.save()

    def revert_addition(self) -> list[str]:
        """Undo the addition of nodes after any step; return their names."""
        change = self._change()
        assert change.added, "only an addition can be undone"
        present = [name for name in change.added if self._effects.members().of(name)]
        if present:
            self._effects.commit({"op": "member_change", "add": [], "remove": present})
        for name in change.added:
            self._effects.stop(name)
        self._remove_records(change.added)
        self._effects.unregister(change.added)
        for name in change.added:
            self._effects.delete_data(name)  # the other nodes have all of it
        self._state.change = None
        self._effects.save()
        self._effects.update_gateway()
        return change.added

    def _change(self) -> MembershipChange:
        assert self._state.change is not None, "there is a change under way"
        return self._state.change

    def _save_step(self, change: MembershipChange, step: str) -> None:
        change.step = step
        self._effects.save()

    def _commit(self, change: MembershipChange, records: Sequence[NodeRecord]) -> None:
        try:
            super()._commit(change, records)
        except UsageError:  # a committed change is never refused, so this one was not committed
            change.step = PLANNED
            self.discard()
            raise
        for name in change.removed:
            change.aside.setdefault(name, self._unused_archive_name(name, "removed"))
        for name in change.replaced:
            change.aside.setdefault(name, self._unused_archive_name(name, "damaged"))

    def _unused_archive_name(self, name: str, why: str) -> str:
        """Skip the names of earlier changes, as within one second or after the clock was set back.

        If the archive exists, the directory counts as moved, so a new node would get its data.
        """
        names = (archive_name(name, why, seconds) for seconds in count())
        return next(where for where in names if self._effects.archived_path(where) is None)

    def _apply(self, change: MembershipChange) -> dict[str, str]:
        """Update processes and directories after the change was committed."""
        kept = {}
        for name in [*change.removed, *change.replaced]:
            if name not in change.cleared:
                self._effects.stop(name)
                self._effects.archive(name, change.aside[name])
                change.cleared.append(name)
                self._effects.save()
            path = self._effects.archived_path(change.aside[name])
            if path is not None:
                kept[name] = path
        if change.removed:
            self._remove_records(change.removed)
            self._effects.unregister(change.removed)
            self._effects.save()
        new_nodes = [*change.added, *change.replaced]
        if new_nodes:
            self._effects.start(new_nodes)
        return kept

    def _remove_records(self, names: list[str]) -> None:
        self._state.nodes = [node for node in self._state.nodes if node.name not in names]

    def _await_votes(self, change: MembershipChange, seconds: float | None) -> None:
        """Wait until all new nodes are voters and have caught up; report their progress."""
        new_nodes = [*change.added, *change.replaced]
        reported: set[str] = set()
        deadline = Deadline(seconds, LEARN_SECONDS)
        progress = StartProgress(
            deadline, self._notify, has_timed_faults=self._effects.has_timed_faults
        )
        while True:
            members = self._effects.members()
            waiting = self._report_learners(new_nodes, members, reported)
            if not waiting and members.quiet and self._effects.have_caught_up(new_nodes):
                for name in new_nodes:  # Not earlier: a new voter can fall behind again.
                    self._notify(f"{name} has caught up, and votes")
                return
            failed = self._effects.unrecoverable(waiting)
            if failed:
                raise self._start_failed(change, failed)
            if progress.is_due:
                progress.update(self._effects.observe(), waiting or new_nodes)
            if deadline.has_passed:
                raise self._timed_out(change, waiting or new_nodes, f"within {deadline}")
            if progress.is_stalled and seconds is None:
                raise self._timed_out(change, waiting or new_nodes, "under an injected fault")
            time.sleep(POLL_SECONDS)

    def _timed_out(
        self, change: MembershipChange, names: list[str], when: str
    ) -> OrchestratorError:
        late = f"{join_names(names)} did not catch up {when}; `{change.words}` continues"
        view = self._effects.observe()
        logged = [] if view.describe_faults() else names
        said = [f"\n  | {line}" for name in logged for line in self._effects.last_log_lines(name)]
        undo = (
            f"{PROGRAM} remove {','.join(change.added)}   undoes it"
            if change.added
            else f"{PROGRAM} logs {','.join(names)}   shows more"
        )
        hint = f"{PROGRAM} up   waits for it again\n{undo}"
        return view.add_faults_to(Unfinished(late + "".join(said), hint=hint))

    def _start_failed(self, change: MembershipChange, failed: dict[str, str]) -> CheckFailed:
        why = "\n".join(f"{name} does not start: {words}" for name, words in failed.items())
        if not change.added:
            names = ",".join(failed)
            return CheckFailed(why, hint=f"{PROGRAM} logs {names}   shows more")
        taken = join_names(self.revert_addition())
        return CheckFailed(f"{why}\n{taken}: removed again; the cluster is as it was before")

    def _record_members(self, members: Members) -> None:
        for record in self._state.nodes:
            for member in members.of(record.name):
                if member.stays_voter:
                    record.voter = True
                    record.incarnation = member.incarnation

    def _report_learners(self, names: list[str], members: Members, reported: set[str]) -> list[str]:
        """Report once that each new node runs; return the nodes that are not voters yet."""
        waiting = []
        for name in names:
            latest = max(members.of(name), key=lambda member: member.incarnation, default=None)
            votes = latest is not None and latest.stays_voter and len(members.of(name)) == 1
            if not votes:
                waiting.append(name)
                if latest is not None and latest.joined and name not in reported:
                    reported.add(name)
                    self._notify(f"{name} runs, and copies the data")
        return waiting
