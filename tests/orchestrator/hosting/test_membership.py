"""Membership changes in a model of a cluster, with the command killed at every step."""

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from orchestrator import progress
from orchestrator.admin.cluster import Member, Members, MembershipChange, NodeRecord
from orchestrator.admin.observe import start_progress
from orchestrator.admin.observe.view import ClusterView
from orchestrator.errors import CheckFailed, NoQuorum, TryAgain, UsageError
from orchestrator.hosting.config.spec import NODES_MAX, Spec
from orchestrator.hosting.folder.state import ClusterState, new_state
from orchestrator.hosting.membership import execute
from orchestrator.hosting.membership.commands import resolve_interrupted
from orchestrator.hosting.membership.execute import LocalExecutor
from orchestrator.hosting.membership.plan import (
    choose_removals,
    plan_addition,
    plan_removal,
    plan_replacement,
)
from tests.support.views import node, view_of

NEVER = 10**6
EMPTY = 0


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr(execute, "POLL_SECONDS", 0)


@pytest.fixture(autouse=True)
def _free_ports(monkeypatch):
    monkeypatch.setattr("orchestrator.hosting.membership.plan.is_free", lambda _host, _port: True)


class Killed(BaseException):
    """Ends the command as SIGKILL would."""


class World:
    """A cluster that commits at once, with its processes, directories and state file."""

    def __init__(self, size: int = 3) -> None:
        state = new_state(Spec(), size, 7400)
        state.bootstrapped = True
        names = [record.name for record in state.nodes]
        self.votes = dict.fromkeys(names, 1)  # the incarnation that votes
        self.learns: dict[str, int] = {}  # the incarnation of a learner
        self.mark = 1
        self.running = set(names)
        self.kept_by_supervisord = set(names)
        self.directories = dict.fromkeys(names, 1)  # the incarnation of each
        self.archived: dict[str, int] = {}
        self.leader = "n1"
        self.broken: set[str] = set()
        self.gateway = names
        self.file = b""
        self.write(state)
        self.left = NEVER
        self.happened: list[str] = []

    def write(self, state: ClusterState) -> None:
        self.file = msgspec.json.encode(state)

    def read(self) -> ClusterState:
        return msgspec.json.decode(self.file, type=ClusterState)

    def event(self, what: str) -> None:
        """Count an event, and kill the command if it is the last one."""
        self.happened.append(what)
        if self.left == 0:
            raise Killed(what)
        self.left -= 1

    def members(self) -> Members:
        for name in list(self.learns):
            if name in self.running and self.directories.get(name) == EMPTY:
                self.votes[name] = self.learns.pop(name)
                self.directories[name] = self.votes[name]
        found = [self._member(name, inc, "voter") for name, inc in self.votes.items()]
        found += [self._member(name, inc, "learner") for name, inc in self.learns.items()]
        return Members(members=found)

    def _member(self, name: str, incarnation: int, role: str) -> Member:
        return Member(
            id=name,
            incarnation=incarnation,
            peer="",
            client="",
            role=role,
            joins=role == "learner",
            leaves=role == "voter" and name in self.learns,
            joined=name in self.running,
        )

    def view(self) -> ClusterView:
        state = self.read()
        return seen(state, *{one.name for one in state.nodes} - self.running, leader=self.leader)


class FakeEffects:
    """Effects on a `World`; the command can be killed before and after each of them."""

    def __init__(self, world: World, state: ClusterState) -> None:
        self._world = world
        self._state = state

    def save(self) -> None:
        self._world.event("save")
        self._world.write(self._state)
        self._world.event("saved")

    def members(self) -> Members:
        return self._world.members()

    def commit(self, fields: dict[str, Any]) -> Members:
        world = self._world
        world.event(fields["op"])
        if fields["op"] == "member_replace":
            self._learn(fields["id"], replaces=fields["incarnation"])
        else:
            for one in fields["add"]:
                self._learn(one["id"], replaces=None)
            for name in fields["remove"]:
                world.votes.pop(name, None)
                world.learns.pop(name, None)
        assert world.votes, "a cluster without voters"
        world.event(f"{fields['op']} done")
        return world.members()

    def _learn(self, name: str, *, replaces: int | None) -> None:
        world = self._world
        if name in world.learns or (name in world.votes and world.votes[name] != replaces):
            return  # a repeated request
        world.mark += 1
        world.learns[name] = world.mark

    def transfer_leadership_from(self, leaving: list[str]) -> None:
        self._world.event("hand over")
        if self._world.leader in leaving:
            self._world.leader = next(name for name in self._world.votes if name not in leaving)

    def start(self, names: list[str]) -> None:
        self._world.kept_by_supervisord = {record.name for record in self._state.nodes}
        for name in names:
            self._world.event(f"start {name}")
            if name not in self._world.broken:
                self._world.running.add(name)
                self._world.directories.setdefault(name, EMPTY)

    def stop(self, name: str) -> None:
        self._world.event(f"stop {name}")
        self._world.running.discard(name)

    def unregister(self, names: list[str]) -> None:
        self._world.event(f"forget {names}")
        self._world.kept_by_supervisord = {record.name for record in self._state.nodes}
        assert not self._world.running & set(names), "only stopped nodes can be removed"

    def archive(self, name: str, where: str) -> None:
        world = self._world
        world.event(f"set archived {name}")
        assert name not in world.running, "its directory is in use"
        if name in world.directories and where not in world.archived:
            world.archived[where] = world.directories.pop(name)
        world.event("was set archived")

    def archived_path(self, where: str) -> str | None:
        return where if where in self._world.archived else None

    def delete_data(self, name: str) -> None:
        self._world.event(f"drop {name}")
        self._world.directories.pop(name, None)

    def update_gateway(self) -> None:
        self._world.event("update the gateway")
        self._world.gateway = [record.name for record in self._state.nodes]

    def unrecoverable(self, names: list[str]) -> dict[str, str]:
        return {name: "it refused to start" for name in names if name in self._world.broken}

    def has_timed_faults(self) -> bool:
        return False

    def last_log_lines(self, _name: str) -> list[str]:
        return []

    def observe(self) -> ClusterView:
        return self._world.view()

    def have_caught_up(self, names: list[str]) -> bool:
        return set(names) <= self._world.running


Plan = Callable[[ClusterState, ClusterView], tuple[MembershipChange, list[NodeRecord]]]


def adding(state: ClusterState, _view: ClusterView) -> tuple[MembershipChange, list[NodeRecord]]:
    return plan_addition(state, 1, "add")


def growing(state: ClusterState, _view: ClusterView) -> tuple[MembershipChange, list[NodeRecord]]:
    return plan_addition(state, 2, "scale 5")


def removing(state: ClusterState, view: ClusterView) -> tuple[MembershipChange, list[NodeRecord]]:
    return plan_removal(state, view, ["n1"], "remove n1"), []


def replacing(state: ClusterState, view: ClusterView) -> tuple[MembershipChange, list[NodeRecord]]:
    return plan_replacement(state, view, "n2", "replace n2"), []


MEMBERS_AFTER: dict[Plan, set[str]] = {
    adding: {"n1", "n2", "n3", "n4"},
    growing: {"n1", "n2", "n3", "n4", "n5"},
    removing: {"n2", "n3"},
    replacing: {"n1", "n2", "n3"},
}
ALL: list[Plan] = list(MEMBERS_AFTER)


def begin(world: World, plan: Plan) -> None:
    state = world.read()
    change, records = plan(state, world.view())
    LocalExecutor(state, FakeEffects(world, state)).begin(change, records, seconds=0.0)


def next_command(world: World, *, given_up: tuple[str, ...] = ()) -> list[str]:
    """Resolve an interrupted change as the next command does; return its messages."""
    messages: list[str] = []
    state = world.read()
    work = LocalExecutor(state, FakeEffects(world, state))
    resolve_interrupted(state, work, messages.append, given_up=given_up)
    world.write(state)
    return messages


def killed_after(world: World, events: int, does: Callable[[], object]) -> bool:
    """Run a command that is killed after this many events; return whether it was."""
    world.left = events
    try:
        does()
    except Killed:
        return True
    finally:
        world.left = NEVER
    return False


def check(world: World, plan: Plan) -> bool:
    """Check that all parts agree on the members; return whether the change was made."""
    state = world.read()
    names = {record.name for record in state.nodes}
    assert state.change is None
    assert names in (MEMBERS_AFTER[plan], {"n1", "n2", "n3"})
    assert set(world.votes) == names
    assert world.learns == {}
    assert world.running == names
    assert world.kept_by_supervisord == names
    assert {record.name: record.incarnation for record in state.nodes} == world.votes
    assert all(record.voter for record in state.nodes)
    assert world.directories == world.votes
    assert world.leader in names
    return world.votes != {"n1": 1, "n2": 1, "n3": 1}


@pytest.mark.parametrize("plan", ALL)
def test_uninterrupted_change_completes(plan: Plan) -> None:
    world = World()

    begin(world, plan)

    assert check(world, plan)
    assert set(world.gateway) == MEMBERS_AFTER[plan]
    assert len(world.archived) == (1 if plan in (removing, replacing) else 0)


def test_remove_stops_a_node_that_already_left_the_configuration() -> None:
    world = World()
    del world.votes["n1"]

    begin(world, removing)

    assert check(world, removing)


@pytest.mark.parametrize("plan", ALL)
def test_next_command_finishes_or_undoes_a_change_killed_at_any_point(plan: Plan) -> None:
    outcomes = set()
    for events in range(NEVER):
        world = World()
        if not killed_after(world, events, partial(begin, world, plan)):
            break
        unfinished = world.read().change is not None

        messages = next_command(world)

        done = check(world, plan)
        outcomes.add(done)
        if unfinished:
            assert any("finished" in line if done else "undone" in line for line in messages), (
                messages
            )
        else:
            assert messages == []
        assert next_command(world) == []
    assert outcomes == {True, False}


@pytest.mark.parametrize("plan", ALL)
def test_recovery_of_a_change_survives_being_killed(plan: Plan) -> None:
    pairs = 0
    for first in range(NEVER):
        world = World()
        if not killed_after(world, first, partial(begin, world, plan)):
            break
        for second in range(NEVER):
            world = World()
            killed_after(world, first, partial(begin, world, plan))
            again = killed_after(world, second, partial(next_command, world))

            next_command(world)

            check(world, plan)
            pairs += 1
            if not again:
                break
    assert pairs > 50


@pytest.mark.parametrize("plan", [adding, growing])
def test_add_is_rolled_back_if_the_new_node_cannot_start(plan: Plan) -> None:
    world = World()
    world.broken = {"n4"}

    with pytest.raises(
        CheckFailed, match=r"n4 does not start: it refused to start\nn4.* removed a"
    ):
        begin(world, plan)

    assert not check(world, plan)


def test_rollback_of_an_add_survives_a_kill_at_any_point() -> None:
    for events in range(NEVER):
        world = World()
        killed_after(world, 7, partial(begin, world, adding))
        assert world.learns, "the cluster has agreed, and n4 does not run"
        revert = partial(next_command, world, given_up=("n4",))
        if not killed_after(world, events, revert):
            break

        messages = next_command(world, given_up=("n4",))

        assert not check(world, adding)
        assert messages in ([], ["`add` was interrupted: undone, n4 removed again"])
    else:
        pytest.fail("it never ended")


@pytest.mark.parametrize(
    ("seconds", "says", "lasts"), [(None, "60 s without progress", 370), (100.0, "100 s;", 110)]
)
def test_new_node_is_awaited_while_it_progresses_unless_a_timeout_is_given(
    monkeypatch, seconds, says, lasts
):
    """The node applies entries for 300 s, and then stalls."""
    world, clock = World(), SimpleNamespace(now=0)
    for module in (progress, start_progress):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: clock.now))
    state = world.read()
    change, records = adding(state, world.view())
    effects = FakeEffects(world, state)
    effects.members = lambda: Members(members=[])

    def observe():
        return view_of(node("n4", state="behind", commit=3_000, applied=min(clock.now, 300)))

    def pause(_seconds):
        clock.now += 10

    effects.observe = observe
    monkeypatch.setattr(execute, "time", SimpleNamespace(sleep=pause))

    with pytest.raises(TryAgain, match=f"n4 did not catch up within {says}"):
        LocalExecutor(state, effects).begin(change, records, seconds=seconds)

    assert clock.now == lasts


def test_add_stays_pending_if_the_new_node_catches_up_slowly() -> None:
    world = World()
    original = world.members
    world.members = lambda: Members(members=[])

    with pytest.raises(TryAgain, match=r"n4 did not catch up within 0 s; `add` continues"):
        begin(world, adding)

    change = world.read().change
    assert change.added == ["n4"]
    assert "n4" in world.gateway
    world.members = original
    assert next_command(world)[-1] == "`add` is finished"
    assert check(world, adding)


def seen(state, *down, leader="n1"):
    """Return a view in which all nodes answer except ``down``."""
    silent, ready = {"state": "down"}, {"status": {"ok": True}}
    nodes = [
        node(one.name, voter=one.voter, **(silent if one.name in down else ready))
        for one in state.nodes
    ]
    return view_of(*nodes, leader=leader, quorum=state.quorum())


@pytest.mark.parametrize(
    ("size", "down", "names", "allowed"),
    [
        (3, ["n2"], ["n3"], False),  # n1 and n2 are left: both must agree
        (3, ["n2"], ["n2"], True),
        (4, ["n2"], ["n3"], True),
        (5, ["n1", "n2"], ["n3"], False),
        (5, ["n1", "n2"], ["n3", "n1"], True),
        (2, [], ["n1"], True),
    ],
)
def test_a_removal_leaves_a_quorum(
    size: int,
    down: list[str],
    names: list[str],
    allowed: bool,  # noqa: FBT001
) -> None:
    state = new_state(Spec(), size, 7400)
    view = seen(state, *down)

    if allowed:
        assert plan_removal(state, view, names, "remove").removed == names
    else:
        with pytest.raises(NoQuorum, match="that is no quorum"):
            plan_removal(state, view, names, "remove")


@pytest.mark.parametrize(
    ("size", "down", "allowed"), [(3, [], True), (3, ["n2"], False), (5, ["n2"], True)]
)
def test_a_replacement_needs_a_quorum_of_others(
    size: int,
    down: list[str],
    allowed: bool,  # noqa: FBT001
) -> None:
    state = new_state(Spec(), size, 7400)

    if allowed:
        assert plan_replacement(state, seen(state, *down), "n3", "replace").replaced == ["n3"]
    else:
        with pytest.raises(NoQuorum, match="it takes 2 other nodes to replace n3"):
            plan_replacement(state, seen(state, *down), "n3", "replace")


def test_names_of_removed_nodes_are_reused_up_to_the_limit() -> None:
    state = new_state(Spec(), NODES_MAX, 7400)
    state.nodes = [one for one in state.nodes if one.name not in {"n2", "n5"}]

    change, records = plan_addition(state, 2, "add")

    assert change.added == ["n2", "n5"]
    assert [record.client.rpartition(":")[2] for record in records] == ["7402", "7405"]
    with pytest.raises(UsageError, match=f"at most {NODES_MAX} nodes; this cluster has 23"):
        plan_addition(state, 3, "add")
    del state.nodes[2:]
    assert growing(state, None)[0].added == ["n2", "n4"]


def add_nodes(state: ClusterState, count: int = 1, **options) -> dict[str, int]:
    """Add nodes to the state, and return their client ports."""
    records = plan_addition(state, count, "add", **options)[1]
    state.nodes += records
    ports = [port for _, _, port in state.ports()]
    assert len(set(ports)) == len(ports)
    return {record.name: int(record.client.rpartition(":")[2]) for record in records}


def test_new_nodes_skip_the_numbers_whose_ports_other_nodes_have() -> None:
    state = new_state(Spec(), 1, 7400)

    assert add_nodes(state, name="east") == {"east": 7402}
    assert add_nodes(state, name="west", peer_port=7504) == {"west": 7403}
    assert add_nodes(state, 2) == {"n5": 7405, "n6": 7406}


def test_a_node_whose_ports_another_node_has_gets_other_ports() -> None:
    state = new_state(Spec(), 1, 7400)
    add_nodes(state, name="east")

    assert add_nodes(state, name="n2") == {"n2": 7401 + NODES_MAX}


def test_a_cluster_with_peer_ports_of_its_own_grows_up_to_the_limit() -> None:
    state = new_state(Spec(), 1, 7400)
    add_nodes(state, name="east", peer_port=7503)

    assert len(add_nodes(state, NODES_MAX - 2)) == NODES_MAX - 2


def test_with_automatic_ports_no_number_is_skipped() -> None:
    state = new_state(Spec(base_port=None), 1, 7400)
    add_nodes(state, name="east")

    assert list(add_nodes(state)) == ["n2"]


def test_removal_picks_down_nodes_first_then_the_highest_numbers() -> None:
    state = new_state(Spec(), 11, 7400)

    assert choose_removals(seen(state), 2) == ["n10", "n11"]
    assert choose_removals(seen(state, "n1", "n9"), 3) == ["n1", "n9", "n11"]
    assert choose_removals(seen(state, "n1", "n9"), 1) == ["n9"]
    assert choose_removals(seen(state), 0) == []


def test_successive_changes_keep_state_and_incarnations_consistent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("time.time", lambda: 1e9)  # All changes happen within one second.
    world = World()
    incarnations = []
    for plan in (adding, replacing, replacing, removing, adding, replacing):
        begin(world, plan)
        state = world.read()
        assert state.change is None
        assert world.directories == world.votes
        assert world.running == world.kept_by_supervisord == set(world.votes)
        assert {record.name: record.incarnation for record in state.nodes} == world.votes
        incarnations.append(world.votes["n2"])

    assert incarnations == [1, 3, 4, 4, 4, 6]
    assert set(world.votes) == {"n1", "n2", "n3", "n4"}
    assert [world.archived[path] for path in sorted(world.archived)] == [1, 1, 3, 4]


def test_replacement_targets_the_older_of_two_incarnations() -> None:
    world = World()
    begin(world, replacing)
    old = world.votes["n2"]
    world.learns["n2"] = old + 7
    world.running.discard("n2")
    state = world.read()
    change, _ = replacing(state, world.view())

    LocalExecutor(state, FakeEffects(world, state)).begin(change)

    assert change.former == {"n2": old}
    assert world.votes["n2"] == old + 7
