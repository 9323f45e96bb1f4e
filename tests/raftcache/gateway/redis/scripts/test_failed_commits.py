"""What scripts store and reply when their requests fail or are late."""

import pytest

from raftcache.client.requests.routing import RoutedCall
from raftcache.gateway.redis.scripts import group_runs
from tests.support.fake_node import refusal
from tests.support.redis_cluster import COMMAND_SECONDS, is_write, mentions, read
from tests.support.redis_gateway import command

from .calls import array, script

pytestmark = pytest.mark.slow

ONE = array(b":1")
FAULTS = {
    "timeout": refusal("timeout", "unknown", retry_after_ms=10**8),
    "full": refusal("over_quota"),
    "malformed": {"results": [{"ok": True}]},
    "too large": {"results": [refusal("too_large")]},
}
"""The node's reply for each fault. The long retry delay of "timeout" prevents retries."""


def ask_with_fault(cluster, scripts, matches, fault):
    def answer(request):
        if not matches(request):
            return None
        reply = FAULTS[fault]
        count = len(request.get("do") or request.get("ops") or [request])
        return {"results": reply["results"] * count} if "results" in reply else reply

    cluster.store.refuse = answer
    cluster.wire.send(b"".join(command(*arguments) for arguments in scripts))
    if "retry_after_ms" in FAULTS[fault]:
        cluster.await_answered(matches)
        cluster.pass_deadlines()
    return read(cluster.wire, len(scripts))


def writes_bad(request):
    return is_write(request) and "'bad'" in repr(request)


@pytest.mark.parametrize(
    ("fault", "in_commit", "error"),
    [
        ("malformed", True, b"-UNCERTAIN "),
        ("timeout", True, b"-UNCERTAIN "),
        ("full", True, b"-OOM "),
        ("too large", True, b"-ERR "),
        ("timeout", False, b"-UNAVAILABLE "),
        ("malformed", False, b"-ERR nothing was changed, because of an internal error"),
        ("too large", False, b"-ERR "),
    ],
)
def test_a_script_is_uncertain_only_if_its_commit_has_no_answer(cluster, fault, in_commit, error):
    matches = is_write if in_commit else mentions("b")

    [reply] = ask_with_fault(cluster, [script("SET c 1", "GET b")], matches, fault)

    assert (reply[: len(error)], cluster.names) == (error, [])


def test_a_script_whose_commit_finds_no_leader_is_unavailable(cluster, monkeypatch):
    # The client normally retries a refused write until shortly before its deadline. Make it give up
    # at the first refusal.
    gives_up = RoutedCall._has_its_answer
    monkeypatch.setattr(
        RoutedCall, "_has_its_answer", lambda call, _: gives_up(call, call.deadline_ms)
    )
    cluster.refuse(is_write, "no_leader")

    assert cluster.wire.ask(*script("INCR a")).startswith(b"-UNAVAILABLE")
    assert cluster.names == []


@pytest.mark.parametrize(("code", "error"), [("over_quota", b"-OOM "), ("too_large", b"-ERR ")])
def test_a_script_that_fails_stores_nothing_and_other_connections_run_once(cluster, code, error):
    cluster.refuse(writes_bad, code)
    cluster.delay(mentions("lock"))
    wires = []
    for texts in ([], ["INCR n"], ["SET a 1", "SET b bad"], ["INCR n"]):
        wires.append(cluster.connect())
        wires[-1].send(command(*script(*texts)))
        cluster.settle()
    cluster.node.deliver_late()

    _, first, failed, last = (wire.read() for wire in wires)

    assert failed.startswith(error)
    assert (first, last, cluster.names) == (ONE, array(b":2"), ["n"])


@pytest.mark.parametrize("fault", ["malformed", "timeout"])
def test_all_writes_of_an_unconfirmed_commit_are_uncertain_and_not_repeated(cluster, fault):
    scripts = [script("INCR a"), script("GET a"), script("INCR b")]

    replies = ask_with_fault(cluster, scripts, is_write, fault)

    assert [reply.startswith(b"-UNCERTAIN") for reply in replies] == [True, False, True]
    assert len(cluster.writes) == 1


def test_a_commit_that_is_confirmed_at_the_timeout_is_not_denied(cluster):
    cluster.delay(is_write)
    cluster.wire.send(command(*script("INCR a")))
    cluster.await_delayed()

    cluster.advance(COMMAND_SECONDS, meanwhile=cluster.recover)

    assert cluster.wire.read().startswith((ONE, b"-UNCERTAIN"))
    assert cluster.store.values == {b"redis/0/a": b"1"}


@pytest.mark.parametrize("code", ["over_quota", "too_large", "unsupported"])
def test_a_refused_script_does_not_fail_the_rest_of_its_pipeline(cluster, code):
    cluster.refuse(writes_bad, code)

    first, refused, last = cluster.wire.ask_all(
        list(map(script, ["INCR a", "SET b bad", "INCR c"]))
    )

    assert (first, refused[:1], last, cluster.names) == (ONE, b"-", ONE, ["a", "c"])


def test_a_slow_script_does_not_use_up_the_time_of_the_script_before_it(cluster, monkeypatch):
    monkeypatch.setattr(group_runs, "GROUP_SECONDS", COMMAND_SECONDS / 50)
    cluster.delay(mentions("slow"))
    cluster.wire.send(command(*script("INCR z")) + command(*script("GET slow")))
    cluster.await_delayed()

    for share in (0.02, 0.02, 0.5):
        cluster.advance(share * COMMAND_SECONDS)

    assert (cluster.wire.read(), cluster.names) == (ONE, ["z"])
    cluster.recover()
    assert cluster.wire.read() == array(b"$-1")
