"""The leader relays subscription updates between gateways, and drops unresponsive gateways."""

import pytest

from raftcache.node.requests import subscription_relay
from raftcache.node.requests.subscription_relay import SILENCE_MS
from raftcache.operations import SUBSCRIPTIONS_OP as OP
from tests.support.simulated_nodes import isolate, ready


def with_two_gateways():
    cluster, leader, followers = ready()
    first = cluster.ask(leader, OP, gateway="a")
    second = cluster.ask(followers[0], OP, gateway="b")
    assert first["epoch"] != second["epoch"]
    assert second["gateways"] == ["a", "b"]
    return cluster, leader, followers, second["epoch"]


def test_an_update_is_confirmed_when_the_other_gateways_have_acknowledged_it():
    cluster, leader, followers, epoch = with_two_gateways()
    sent = cluster.request(leader, OP, gateway="a", update=b"1", wait_ms=1_000)

    for _ in range(2):  # The first reply may be lost.
        reply = cluster.ask(followers[0], OP, gateway="b", epoch=epoch, wait_ms=1_000)
        assert reply["updates"] == [[1, "a", b"1"]]
        assert not sent.done

    assert cluster.ask(followers[0], OP, gateway="b", epoch=epoch, after=1)["updates"] == []
    cluster.scheduler.run_us(10_000)
    assert sent.reply["epoch"] == epoch


@pytest.mark.parametrize("copy", [b"old", b"new"], ids=["earlier update", "retry"])
def test_a_late_copy_of_an_update_confirms_nothing(copy):
    """A node that was paused forwards the requests that their senders have retried elsewhere."""
    cluster, leader, followers, epoch = with_two_gateways()
    sent = cluster.request(leader, OP, gateway="a", update=b"new", wait_ms=1_000)
    cluster.scheduler.run_us(10_000)
    late = cluster.request(followers[0], OP, gateway="a", update=copy, wait_ms=1_000)
    cluster.scheduler.run_us(10_000)
    assert not sent.done

    cluster.ask(leader, OP, gateway="b", epoch=epoch, after=1)
    cluster.scheduler.run_us(10_000)
    assert sent.reply["epoch"] == epoch
    assert not late.done

    cluster.ask(leader, OP, gateway="b", epoch=epoch, after=2)
    cluster.scheduler.run_us(10_000)
    assert late.reply["epoch"] == epoch


def test_a_copy_that_times_out_does_not_shorten_the_wait_of_a_later_update():
    cluster, leader, _, epoch = with_two_gateways()
    late = cluster.request(leader, OP, gateway="a", update=b"old", wait_ms=1_000, timeout_ms=50)
    cluster.scheduler.run_us(10_000)
    sent = cluster.request(leader, OP, gateway="a", update=b"new", wait_ms=1_000)

    cluster.run_until(lambda: late.done)
    cluster.scheduler.run_us(10_000)
    assert not sent.done

    cluster.run_until(lambda: sent.done)
    assert sent.reply["epoch"] == epoch


def test_an_update_is_not_confirmed_by_a_leader_that_steps_down():
    cluster, leader, followers, _ = with_two_gateways()
    sent = [cluster.request(leader, OP, gateway="a", update=b"1", wait_ms=1_000) for _ in range(2)]

    assert cluster.ask(leader, "leader_transfer", admin=True, to=followers[0])["ok"]

    cluster.run_until(lambda: all(copy.done for copy in sent))
    assert [copy.reply["epoch"] for copy in sent] == [None, None]
    assert cluster.ask(followers[0], OP, gateway="a", update=b"2")["epoch"] is None


@pytest.mark.slow
def test_a_silent_gateway_delays_one_update_and_is_then_forgotten():
    cluster, leader, _, epoch = with_two_gateways()
    began_us = cluster.scheduler.now_us
    assert cluster.ask(leader, OP, gateway="a", update=b"1", wait_ms=1_000)["ok"]

    second = cluster.request(leader, OP, gateway="a", update=b"2", wait_ms=1_000)
    cluster.scheduler.run_us(10_000)
    assert second.done

    while cluster.scheduler.now_us - began_us < (SILENCE_MS + 10) * 1_000:
        reply = cluster.ask(leader, OP, gateway="a", epoch=epoch, wait_ms=1_000)
    assert (reply["gateways"], reply["complete"], reply["epoch"]) == (["a"], True, epoch)


def test_a_gateway_that_is_too_far_behind_begins_a_new_epoch(monkeypatch):
    monkeypatch.setattr(subscription_relay, "INBOX_BYTES_MAX", 1_000)
    cluster, leader, _, epoch = with_two_gateways()

    cluster.ask(leader, OP, gateway="a", update=bytes(1_000))

    reply = cluster.ask(leader, OP, gateway="b", epoch=epoch)
    assert reply["epoch"] != epoch
    assert reply["updates"] == []


def test_a_new_leader_begins_an_epoch_and_does_not_declare_gateways_dead_at_once():
    cluster, leader, followers, epoch = with_two_gateways()

    isolate(cluster, leader)
    cluster.run_until(lambda: any(cluster.process(n).server.raft.is_leader for n in followers))
    cluster.scheduler.run_us(100_000)

    reply = cluster.ask(followers[0], OP, gateway="a", epoch=epoch)
    assert reply["epoch"] != epoch
    assert not reply["complete"]
