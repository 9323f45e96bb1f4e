"""Calculates membership changes: pure functions from one configuration to the next.

A new node starts as a learner. Learners that become voters together, and the voters that leave with
them, have the same number (``Member.change``). The log therefore contains the whole plan, and any
leader can carry it out in one joint change when all learners have caught up (thesis §4.2.1, §4.3).
Repeating a request changes nothing, so an interrupted command can be run again.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.protocol.join import JoinRequest, is_endpoint, is_node_name
from raftcache.raft.configuration import Configuration, Member, server_id_of
from raftcache.raft.types import ServerId

_replace = msgspec.structs.replace


class NewNode(NamedTuple):
    """A node that is to become a member."""

    node_id: str
    peer_endpoint: str
    client_endpoint: str


class PlanRefused(Exception):  # noqa: N818 - as `Refused`: no error of ours
    """The change makes no sense. The message says why."""


def change(
    present: Configuration, add: Sequence[NewNode], remove: Collection[ServerId]
) -> Configuration | None:
    """Return the configuration that starts a change.

    New nodes become learners. Voters leave at once if no learner has to catch up first, else
    together with the promotion.

    Args:
        present: the configuration to change; not joint.
        add: the new members.
        remove: the incarnations to remove.

    Returns:
        None if the change is complete or under way already.

    Raises:
        PlanRefused: see the class.
    """
    for newcomer in add:
        _check(newcomer)
    names = [newcomer.node_id for newcomer in add]
    if len(set(names)) < len(names):
        raise PlanRefused("a member would be added twice: list each name once")
    draft = _Draft(present)
    for gone in sorted(remove):
        if gone in present.learners:
            draft.drop(gone)
    for newcomer in add:
        draft.seat(newcomer, remove)
    leaving = [voter for voter in present.voters if voter in remove]
    draft.leave_with_learners(leaving)
    target = draft.finish()
    # The highest incarnation is also known from the members.
    same = _replace(present, incarnation_mark=present.highest_incarnation())
    return None if target == same else target


def grant(present: Configuration, request: JoinRequest) -> Configuration | None:
    """Return the configuration that admits the process that asks.

    An incarnation belongs to one state on disk. A member that has lost its state gets a new
    incarnation beside the old one, which leaves when the new one has caught up. :func:`newest_of`
    must have found a member of this name.

    Returns:
        None if the process is a member already.
    """
    newest = newest_of(present, request.node_id)
    assert newest is not None, "the caller looked for it"
    if newest.claim == request.claim:
        return None
    draft = _Draft(present)
    if is_free(present, newest):
        draft.put(_replace(newest, claim=request.claim))
    else:
        draft.succeed(newest, request.claim)
    return draft.finish()


def with_joining_node(present: Configuration, request: JoinRequest) -> Configuration:
    """Return the configuration with the node that asks as a learner, unless it is a member.

    Raises:
        PlanRefused: another member has its endpoints.
    """
    if newest_of(present, request.node_id) is not None:
        return present
    newcomer = NewNode(request.node_id, request.peer_endpoint, request.client_endpoint)
    return change(present, [newcomer], []) or present


def move(present: Configuration, request: JoinRequest) -> Configuration | None:
    """Return the configuration with the present endpoints of a member; None if it has them."""
    member = present.member(server_id_of(request.node_id, request.incarnation))
    endpoints = (request.peer_endpoint, request.client_endpoint)
    if member is None or _endpoints(member) == endpoints:
        return None
    draft = _Draft(present)
    draft.put(_replace(member, peer_endpoint=endpoints[0], client_endpoint=endpoints[1]))
    return draft.finish()


def newest_of(configuration: Configuration, node_id: str) -> Member | None:
    """Return the newest incarnation of a name; None if there is no such member."""
    found = [member for member in configuration.members if member.node_id == node_id]
    return max(found, key=lambda member: member.incarnation, default=None)


def is_free(configuration: Configuration, member: Member) -> bool:
    """Return whether no process has ever used this incarnation."""
    return not member.claim and member.server_id in configuration.learners


def next_promotion(configuration: Configuration) -> int:
    """Return the number of the oldest planned change; 0: there is none."""
    return min((member.change for member in _learners(configuration) if member.change), default=0)


def learners_of(configuration: Configuration, number: int) -> list[Member]:
    """Return the learners that a planned change waits for."""
    return [member for member in _learners(configuration) if member.change == number]


def promotion(present: Configuration, number: int) -> Configuration:
    """Return the configuration after a planned change."""
    draft = _Draft(present)
    for member in present.members:
        if member.change == number:
            if member.server_id in present.learners:
                draft.promote(member)
            else:
                draft.drop(member.server_id)
    return draft.finish()


class _Draft:
    """A configuration that is being built."""

    def __init__(self, present: Configuration) -> None:
        self._present = present
        self._members = {member.server_id: member for member in present.members}
        self._voters = set(present.voters)
        self._learners = set(present.learners)
        self._mark = present.highest_incarnation()
        self._waiting: set[ServerId] = set()
        """The learners that this change waits for."""

    def put(self, member: Member) -> None:
        self._members[member.server_id] = member

    def drop(self, server_id: ServerId) -> None:
        self._voters.discard(server_id)
        self._learners.discard(server_id)
        self._members.pop(server_id, None)

    def promote(self, member: Member) -> None:
        self.put(_replace(member, change=0))
        self._learners.discard(member.server_id)
        self._voters.add(member.server_id)

    def seat(self, newcomer: NewNode, removed: Collection[ServerId]) -> None:
        """Add a node, unless there is a member of this name."""
        for _, member in sorted(self._members.items()):
            if member.server_id in removed:
                continue
            if member.node_id != newcomer.node_id:
                _refuse_shared_endpoint(member, newcomer)
                continue
            if _endpoints(member) != newcomer[1:]:
                raise PlanRefused(
                    f"{member.node_id} is a member at {member.peer_endpoint} (clients: "
                    f"{member.client_endpoint}): replace it, or choose another name"
                )
            if member.server_id in self._learners:
                self._waiting.add(member.server_id)
            return
        self._waiting.add(self._learner(*newcomer).server_id)

    def leave_with_learners(self, leaving: list[ServerId]) -> None:
        """Remove voters, now or together with the promotion of learners."""
        if not self._waiting:
            for server_id in leaving:
                self.drop(server_id)
            return
        numbers = {self._members[learner].change for learner in self._waiting}
        number = numbers.pop() if len(numbers) == 1 else 0
        if not number:
            # The incarnation of a new node is unused, so it also identifies the change.
            if self._mark == self._present.highest_incarnation():
                self._mark += 1
            number = self._mark
        for server_id in [*self._waiting, *leaving]:
            self.put(_replace(self._members[server_id], change=number))

    def succeed(self, former: Member, claim: str) -> None:
        """Give a name its next incarnation, for a process that has lost its state."""
        added = self._learner(former.node_id, *_endpoints(former), claim=claim)
        if former.server_id in self._learners:
            self.put(_replace(added, change=former.change))
            self.drop(former.server_id)
        else:
            self.put(_replace(added, change=former.change or added.incarnation))
            self.put(_replace(former, change=former.change or added.incarnation))

    def finish(self) -> Configuration:
        """Return the configuration, without plans that have no learners left."""
        waited_for = {self._members[learner].change for learner in self._learners}
        for member in list(self._members.values()):
            if member.change not in waited_for:
                self.put(_replace(member, change=0))
        staying = [voter for voter in self._voters if not self._members[voter].change]
        if not staying and not any(waited_for):
            raise PlanRefused(f"no voter would remain: stop a cluster with `{PROGRAM} down`")
        return _replace(
            self._present,
            voters=tuple(sorted(self._voters)),
            learners=tuple(sorted(self._learners)),
            members=tuple(sorted(self._members.values(), key=lambda member: member.server_id)),
            incarnation_mark=self._mark,
        )

    def _learner(self, node_id: str, peer: str, client: str, claim: str = "") -> Member:
        self._mark += 1
        added = Member(server_id_of(node_id, self._mark), node_id, self._mark, peer, client, claim)
        self.put(added)
        self._learners.add(added.server_id)
        return added


def _learners(configuration: Configuration) -> list[Member]:
    return [
        member for member in configuration.members if member.server_id in configuration.learners
    ]


def _endpoints(member: Member) -> tuple[str, str]:
    return member.peer_endpoint, member.client_endpoint


def _check(newcomer: NewNode) -> None:
    if not is_node_name(newcomer.node_id):
        raise PlanRefused(
            f"{newcomer.node_id[:40]!r} is not a node name: use 1 to 64 letters, digits or `_.-`"
        )
    for endpoint in newcomer[1:]:
        if not is_endpoint(endpoint):
            raise PlanRefused(f"{endpoint[:80]!r} is not an endpoint such as tcp://127.0.0.1:7501")


def _refuse_shared_endpoint(member: Member, newcomer: NewNode) -> None:
    shared = set(_endpoints(member)) & set(newcomer[1:])
    if shared:
        raise PlanRefused(
            f"{member.node_id} listens at {min(shared)}: {newcomer.node_id} needs another endpoint"
        )
