"""To whom the leader hands over, and when that has happened."""

from types import SimpleNamespace

import pytest

from orchestrator.admin.membership import transfer
from orchestrator.admin.observe.probe import ProbeResult
from orchestrator.errors import TryAgain, UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from tests.support.views import THREE_READY, FixedStatuses, node, view_of


def test_only_a_voter_that_has_caught_up_is_chosen():
    nodes = [node("n1"), node("n2", state="behind"), node("n3", voter=False), node("n4")]
    view = view_of(*nodes)

    assert transfer.choose_target(view, []) is None
    assert transfer.choose_target(view, ["n2", "n3", "n4"]) == "n4"
    with pytest.raises(UsageError, match="n2 is behind; n3 is a learner; nothing was done"):
        transfer.choose_target(view, ["n2", "n3"])


@pytest.fixture
def hand_over():
    """Have the leader of term 4 agree, and the nodes tell these statuses afterwards."""

    class Agrees:
        def ask(self, names, _fields, _seconds):
            return dict.fromkeys(names, ProbeResult(sent=True, reply={"ok": True}))

        def close(self):
            pass

    def hand_over(*statuses):
        state = new_state(Spec(), 3, 7400)
        state.slowness = 0.0  # nobody is waited for
        answers = FixedStatuses(*statuses)
        admin = SimpleNamespace(is_remote=False, admin_prober=lambda _name: Agrees())
        try:
            return transfer.transfer_leadership(admin, state, answers, THREE_READY, None), state
        finally:
            answers.close()

    return hand_over


def leads(name, term):
    return {"node": name, "role": "leader", "term": term, "election": None}


def test_the_next_leader_is_one_of_a_later_term(hand_over):
    done, state = hand_over(leads("n1", 4), leads("n2", 5), leads("n3", 6))

    assert (done.old_leader, done.leader, done.term, done.changed) == ("n1", "n3", 6, True)
    assert state.leader.node == "n3"
    assert done.after_ms >= 0


def test_transfer_fails_if_the_leader_does_not_change(hand_over):
    with pytest.raises(TryAgain, match="n1 still leads term 4"):
        hand_over(leads("n1", 4))
