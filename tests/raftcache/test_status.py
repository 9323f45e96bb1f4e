"""The status and alarm types, including their compatibility with nodes of other releases."""

import re
from pathlib import Path

import msgspec

from raftcache.alarms import Alarm, code_of, over_quota, sentence_of
from raftcache.status import Joining, Metrics, Sizes, Status


def test_fields_of_a_newer_release_are_ignored():
    reply = {"role": "witness", "new": 1, "sizes": {"keys": 2, "new": 1}, "metrics": {"new": 1}}

    assert Status.of(reply) == Status(role="witness", sizes=Sizes(keys=2))


def test_a_field_of_another_type_does_not_hide_the_others():
    assert Status.of({"role": "leader", "sizes": 7}) == Status(role="leader")


def test_only_the_counters_that_a_node_reports_are_known():
    assert Status.of({"metrics": {"rejected_keys": 0}}).metrics.counters == {"rejected_keys": 0}


def test_a_status_is_read_as_it_was_sent():
    status = Status(role="leader", metrics=Metrics(elections=2, counters={"lease_reads": 3}))
    sent = msgspec.msgpack.decode(msgspec.msgpack.encode(status.fields()))

    assert Status.of(sent) == status
    assert sent["metrics"]["lease_reads"] == 3
    assert sent["election"] is None
    assert not {"node", "term", "leader", "store_rev", "joining"} & sent.keys()


def test_a_node_without_state_leaves_out_what_it_does_not_know():
    sent = Status(role="joining", joining=Joining("waits", "new"), sizes=Sizes(keys=0)).fields()

    assert sent["joining"] == {"message": "waits", "why": "new"}
    assert sent["sizes"] == {"keys": 0}
    assert not {"counts", "metrics", "voters"} & sent.keys()


def test_an_alarm_has_a_kind_and_a_sentence():
    alarm = over_quota("it is full: 1 MB")

    assert Alarm.of(alarm) is Alarm.OVER_QUOTA
    assert sentence_of(alarm) == "writes are refused, because it is full: 1 MB"


def test_an_alarm_of_a_newer_release_has_a_code_but_no_kind():
    assert Alarm.of("too_hot: no_space: soon") is None
    assert code_of("too_hot: no_space: soon") == "too_hot"


def test_the_manual_explains_every_alarm():
    manual = (Path(__file__).parents[2] / "docs/operate/troubleshooting.md").read_text()

    assert set(Alarm) <= set(re.findall(r"`(\w+)", manual))
