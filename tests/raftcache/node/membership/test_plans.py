"""Planning of membership changes. Repeating a change has no further effect."""

import pytest
from msgspec.structs import replace

from raftcache.node.membership import plans
from raftcache.node.membership.plans import NewNode, PlanRefused
from raftcache.protocol.join import JoinRequest
from raftcache.raft.configuration import Configuration, Member, bootstrap_configuration


def member(number: int) -> Member:
    return Member(
        f"n{number}#1", f"n{number}", 1, f"tcp://h:75{number:02}", f"tcp://h:74{number:02}"
    )


def newcomer(number: int) -> NewNode:
    return NewNode(f"n{number}", f"tcp://h:75{number:02}", f"tcp://h:74{number:02}")


def request(number: int, claim: str) -> JoinRequest:
    one = newcomer(number)
    return JoinRequest("c", one.node_id, 0, claim, one.peer_endpoint, one.client_endpoint)


THREE = bootstrap_configuration((member(1), member(2), member(3)))
WITH_LEARNER = replace(THREE, members=(*THREE.members, member(4)), learners=("n4#1",))
"""A permanent learner, as an initial configuration may have it."""


def changed(present: Configuration, *add: NewNode, remove: tuple[str, ...] = ()) -> Configuration:
    """Return the result of a change, and check that repeating it does nothing."""
    target = plans.change(present, add, remove)
    assert target is not None
    gone = [one for one in remove if target.member(one) is not None]
    assert plans.change(target, add, gone) is None
    return target


def test_new_node_is_a_learner_with_the_next_incarnation() -> None:
    target = changed(THREE, newcomer(4))

    assert target.voters == THREE.voters
    assert target.learners == ("n4#2",)
    assert plans.next_promotion(target) == 2
    assert plans.promotion(target, 2).voters == ("n1#1", "n2#1", "n3#1", "n4#2")


def test_permanent_learner_has_no_promotion_plan() -> None:
    assert plans.next_promotion(WITH_LEARNER) == 0
    later = changed(WITH_LEARNER, newcomer(4))
    assert plans.promotion(later, plans.next_promotion(later)).learners == ()


def test_voter_without_a_replacement_is_removed_at_once() -> None:
    target = changed(THREE, remove=("n2#1",))

    assert target.voters == ("n1#1", "n3#1")
    assert [one.node_id for one in target.members] == ["n1", "n3"]


def test_replaced_voter_stays_until_its_successor_is_promoted() -> None:
    target = changed(THREE, newcomer(4), remove=("n2#1",))

    assert target.voters == THREE.voters
    assert plans.promotion(target, plans.next_promotion(target)).voters == ("n1#1", "n3#1", "n4#2")


def test_learners_added_together_are_promoted_together() -> None:
    target = changed(THREE, newcomer(4), newcomer(5), remove=("n1#1", "n2#1", "n3#1"))
    number = plans.next_promotion(target)

    assert [one.node_id for one in plans.learners_of(target, number)] == ["n4", "n5"]
    done = plans.promotion(target, number)
    assert (done.voters, done.learners) == (("n4#2", "n5#3"), ())
    assert {one.change for one in done.members} == {0}
    assert done.incarnation_mark == 3


def test_plans_are_carried_out_one_after_the_other() -> None:
    first = changed(THREE, newcomer(4))
    second = changed(first, newcomer(5))
    number = plans.next_promotion(second)

    after = plans.promotion(second, number)

    assert after.voters[-1] == "n4#2"
    assert [one.node_id for one in plans.learners_of(after, plans.next_promotion(after))] == ["n5"]


def test_plan_is_dropped_when_its_learner_is_removed() -> None:
    planned = changed(THREE, newcomer(4), remove=("n2#1",))

    target = changed(planned, remove=("n4#2",))

    assert {one.change for one in target.members} == {0}
    assert target.voters == THREE.voters
    assert target.incarnation_mark == 2


def test_incarnations_are_never_reused() -> None:
    gone = changed(changed(THREE, newcomer(4)), remove=("n4#2",))

    assert changed(gone, newcomer(4)).learners == ("n4#3",)


def test_incarnation_belongs_to_the_claim_that_it_was_granted_to() -> None:
    planned = changed(THREE, newcomer(4))

    granted = plans.grant(planned, request(4, "a"))
    assert granted is not None
    assert plans.grant(granted, request(4, "a")) is None
    again = plans.grant(granted, request(4, "b"))

    assert again.learners == ("n4#3",)
    newest = plans.newest_of(again, "n4")
    assert (newest.claim, newest.change) == ("b", 2)


def test_voter_without_state_is_replaced_by_its_next_incarnation() -> None:
    granted = plans.grant(THREE, request(2, "a"))

    assert (granted.voters, granted.learners) == (THREE.voters, ("n2#2",))
    done = plans.promotion(granted, plans.next_promotion(granted))
    assert done.voters == ("n1#1", "n2#2", "n3#1")


@pytest.mark.parametrize(
    ("add", "remove", "says"),
    [
        ([], ["n1#1", "n2#1", "n3#1"], "no voter would remain"),
        ([newcomer(4), newcomer(4)], [], "added twice"),
        ([newcomer(4)._replace(node_id="n#4")], [], "is not a node name"),
        ([newcomer(4)._replace(peer_endpoint="ipc://x")], [], "is not an endpoint"),
        ([newcomer(4)._replace(client_endpoint="tcp://h:70000")], [], "is not an endpoint"),
        ([newcomer(4)._replace(peer_endpoint="tcp://h:7501")], [], "n1 listens at"),
        (
            [newcomer(2)._replace(peer_endpoint="tcp://h:9999")],
            [],
            "n2 is a member at tcp://h:7502",
        ),
    ],
)
def test_invalid_membership_change_is_refused(
    add: list[NewNode], remove: list[str], says: str
) -> None:
    with pytest.raises(PlanRefused, match=says):
        plans.change(THREE, add, remove)


@pytest.mark.parametrize(
    "wrong",
    [{"node_id": "n 5"}, {"peer_endpoint": "h:7505"}, {"client_endpoint": "tcp://h:65536"}],
    ids=str,
)
def test_the_name_and_both_endpoints_of_every_new_node_are_checked(wrong: dict[str, str]) -> None:
    with pytest.raises(PlanRefused, match=r"is not (a node name|an endpoint)"):
        plans.change(THREE, [newcomer(4), newcomer(5)._replace(**wrong)], [])


@pytest.mark.parametrize("own", ["peer_endpoint", "client_endpoint"])
@pytest.mark.parametrize("taken", ["tcp://h:7503", "tcp://h:7403"])
def test_a_new_node_may_have_an_endpoint_of_a_member_only_if_that_leaves(
    own: str, taken: str
) -> None:
    node = newcomer(4)._replace(**{own: taken})

    with pytest.raises(PlanRefused, match="n3 listens at"):
        plans.change(THREE, [node], [])
    assert changed(THREE, node, remove=("n3#1",)).learners == ("n4#2",)


def test_a_learner_that_is_added_again_as_a_voter_gets_a_plan_of_its_own() -> None:
    learning = changed(WITH_LEARNER, newcomer(5))

    planned = changed(learning, newcomer(4))

    first = plans.promotion(planned, plans.next_promotion(planned))
    assert first.learners == ("n4#1",)
    assert plans.promotion(first, plans.next_promotion(first)).learners == ()


def test_a_learner_that_loses_its_state_keeps_its_plan() -> None:
    planned = plans.grant(changed(THREE, newcomer(4), remove=("n3#1",)), request(4, "first"))

    again = plans.grant(planned, request(4, "second"))

    assert again.learners == ("n4#3",)
    assert plans.promotion(again, plans.next_promotion(again)).voters == ("n1#1", "n2#1", "n4#3")


def test_a_voter_that_loses_its_state_while_it_is_replaced_leaves_with_that_plan() -> None:
    planned = changed(THREE, newcomer(4), remove=("n3#1",))

    again = plans.grant(planned, request(3, "claim"))

    assert {one.change for one in again.members if one.node_id in {"n3", "n4"}} == {2}


def test_only_the_incarnation_that_asks_is_moved() -> None:
    asking = JoinRequest("c", "n1", 1, "", "tcp://new:7501", "tcp://new:7401")

    moved = plans.move(THREE, asking)

    assert moved.member("n1#1") == Member("n1#1", "n1", 1, "tcp://new:7501", "tcp://new:7401")
    assert (moved.voters, moved.members[1:]) == (THREE.voters, THREE.members[1:])
    assert plans.move(moved, asking) is None
    assert plans.move(THREE, JoinRequest("c", "n1", 2, "", "tcp://h:1", "tcp://h:2")) is None
