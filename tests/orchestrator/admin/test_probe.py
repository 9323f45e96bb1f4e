"""Many nodes asked at once: which answer belongs to which question."""

from contextlib import closing

from orchestrator.admin.observe.probe import Prober
from tests.support.fake_node import FakeNode

FOREVER_S = 3_600.0
"""Longer than a test may take: one that waits for it is found out."""


def test_a_late_answer_to_an_earlier_question_is_not_taken_for_the_next():
    """It was given up, and comes just when the next question is asked."""

    def answers_the_first_late(node, request):
        if request["op"] == "first":
            return None
        node.answer_late({"told": "first"})
        return {"told": request["op"]}

    with FakeNode(answers_the_first_late) as node, closing(Prober({"n1": node.endpoint})) as prober:
        asked = prober.ask(["n1"], {"op": "ping"}, FOREVER_S)["n1"]
        assert asked.reply is not None, "the connection stands"

        first = prober.ask(["n1"], {"op": "first"}, 0.2)["n1"]
        second = prober.ask(["n1"], {"op": "second"}, FOREVER_S)["n1"]

        assert (first.sent, first.reply) == (True, None)
        assert second.reply["told"] == "second"


def test_all_are_asked_once_and_each_answer_has_its_node():
    def tells_its_name(name):
        return lambda _node, _request: {"node": name}

    with FakeNode(tells_its_name("n1")) as one, FakeNode(tells_its_name("n2")) as two:
        with closing(Prober({"n1": one.endpoint, "n2": two.endpoint})) as prober:
            for _ in range(2):
                told = prober.statuses(["n1", "n2"], FOREVER_S)
                assert {name: reply["node"] for name, reply in told.items()} == {
                    "n1": "n1",
                    "n2": "n2",
                }

        assert [len(one.requests), len(two.requests)] == [2, 2]


def test_an_id_of_0_is_kept():
    node = FakeNode(lambda _node, request: {"told": request["id"]})
    with node, closing(Prober({"n1": node.endpoint})) as prober:
        for number in (0, "n4"):
            asked = prober.ask(["n1"], {"op": "member_add", "id": number}, FOREVER_S)
            assert asked["n1"].reply["told"] == number


def test_zero_timeout_or_no_nodes_returns_no_statuses():
    with FakeNode(lambda _node, _request: {}) as node:
        prober = Prober({"n1": node.endpoint})
        assert prober.statuses(["n1"], 0) == {}
        assert prober.statuses([], FOREVER_S) == {}
        prober.close()
