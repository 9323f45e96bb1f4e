"""Transfers of the leadership: the choice of the target, and the outcome."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from orchestrator.admin.membership import transfer
from orchestrator.errors import TryAgain, UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from tests.support.fake_node import refusal
from tests.support.views import THREE_READY, FixedStatuses, Replies, node, view_of


def test_only_a_voter_that_has_caught_up_is_chosen():
    nodes = [node("n1"), node("n2", state="behind"), node("n3", voter=False), node("n4")]
    view = view_of(*nodes)

    assert transfer.choose_target(view, []) is None
    assert transfer.choose_target(view, ["n2", "n3", "n4"]) == "n4"
    with pytest.raises(UsageError, match="n2 is behind; n3 is a learner; nothing was done"):
        transfer.choose_target(view, ["n2", "n3"])


def hand_over(*statuses, reply=None, target=None):
    """Run a transfer with this reply of the leader, after which the nodes have these statuses."""
    state = new_state(Spec(), 3, 7400)
    state.slowness = 0.0  # no waiting
    admin = SimpleNamespace(
        is_remote=False, admin_prober=lambda _name: Replies(reply), observe=lambda *_: THREE_READY
    )
    with closing(FixedStatuses(*statuses)) as prober:
        return transfer.transfer_leadership(admin, state, prober, THREE_READY, target), state


def leads(name, term):
    return {"node": name, "role": "leader", "term": term, "election": None}


def test_the_next_leader_is_one_of_a_later_term():
    done, state = hand_over(leads("n1", 4), leads("n2", 5), leads("n3", 6))

    assert (done.old_leader, done.leader, done.term, done.changed) == ("n1", "n3", 6, True)
    assert state.leader.node == "n3"
    assert done.after_ms >= 0


@pytest.mark.parametrize(
    ("reply", "error", "message"),
    [
        ({"ok": True}, TryAgain, "n1 still leads term 4: the chosen node"),
        (None, TryAgain, "n1 still leads term 4: it did not answer"),
        (refusal("timeout", "unknown"), TryAgain, "n1 still leads term 4: as scripted"),
        (refusal("timeout"), TryAgain, "n1 is still the leader"),
        (refusal("bad_request"), UsageError, "n1 refused"),
    ],
)
def test_transfer_fails_if_the_leader_does_not_change(reply, error, message):
    with pytest.raises(error, match=message):
        hand_over(leads("n1", 4), reply=reply)


def test_a_transfer_to_the_leader_changes_nothing():
    assert not hand_over(target="n1")[0].changed


@pytest.mark.parametrize(("leaving", "asked"), [("n1 n2", ["n4", "n5"]), ("n2", []), ("", [])])
def test_a_leader_that_leaves_tries_each_voter_that_stays_until_one_leads(leaving, asked):
    others = [node("n2"), node("n3", voter=False), node("n4"), node("n5"), node("n6")]
    leader = Replies(refusal("timeout"), {"ok": True})
    admin = SimpleNamespace(
        is_remote=True,
        admin_prober=lambda _name: leader,
        prober=lambda _state: FixedStatuses(leads("n5", 5)),
        observe=lambda *_: view_of(node("n1", status=leads("n1", 4)), *others),
    )

    transfer.transfer_from(admin, new_state(Spec(), 6, 7400), leaving.split())

    assert [request["to"] for request in leader.requests] == asked
