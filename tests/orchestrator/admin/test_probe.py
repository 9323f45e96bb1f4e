"""Asking many nodes at once, and matching the replies to the requests."""

from contextlib import closing

from orchestrator.admin.observe.probe import Prober
from tests.support.fake_node import FakeNode

from .scripted import FOREVER_SECONDS


def test_a_late_answer_to_an_earlier_question_is_not_taken_for_the_next():

    def answers_the_first_late(node, request):
        if request["op"] == "first":
            return None
        node.answer_late({"echo": "first"})
        return {"echo": request["op"]}

    with FakeNode(answers_the_first_late) as node, closing(Prober({"n1": node.endpoint})) as prober:
        asked = prober.ask(["n1"], {"op": "ping"}, FOREVER_SECONDS)["n1"]
        assert asked is not None, "it is connected"

        first = prober.ask(["n1"], {"op": "first"}, 0.2)["n1"]
        second = prober.ask(["n1"], {"op": "second"}, FOREVER_SECONDS)["n1"]

        assert first is None
        assert [request["op"] for request in node.requests] == ["first", "second"]
        assert second["echo"] == "second"


def test_all_are_asked_once_and_each_answer_has_its_node():
    def named(name):
        return lambda _node, _request: {"node": name}

    with FakeNode(named("n1")) as one, FakeNode(named("n2")) as two:
        with closing(Prober({"n1": one.endpoint, "n2": two.endpoint})) as prober:
            for _ in range(2):
                statuses = prober.statuses(["n1", "n2"], FOREVER_SECONDS)
                assert {name: reply["node"] for name, reply in statuses.items()} == {
                    "n1": "n1",
                    "n2": "n2",
                }

        assert [len(one.requests), len(two.requests)] == [2, 2]


def test_an_id_of_0_is_kept():
    node = FakeNode(lambda _node, request: {"echo": request["id"]})
    with node, closing(Prober({"n1": node.endpoint})) as prober:
        for number in (0, "n4"):
            asked = prober.ask(["n1"], {"op": "member_replace", "id": number}, FOREVER_SECONDS)
            assert asked["n1"]["echo"] == number


def test_zero_timeout_or_no_nodes_returns_no_statuses():
    with FakeNode(lambda _node, _request: {}) as node:
        prober = Prober({"n1": node.endpoint})
        assert prober.statuses(["n1"], 0) == {}
        assert prober.statuses([], FOREVER_SECONDS) == {}
        prober.close()
