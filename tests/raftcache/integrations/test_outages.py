"""The options ``timeout`` and ``ignore_exc`` of both backends."""

import logging

import pytest

from raftcache.client import (
    Forbidden,
    NoLocalCluster,
    NoSpace,
    Overloaded,
    RequestError,
    Timeout,
    TooLarge,
    Unreachable,
)
from raftcache.client.fixture_client import fixture
from raftcache.client.recipes import outages
from raftcache.client.recipes.outages import outage_of
from raftcache.integrations import bulk, connection
from tests.support.fake_node import refusal
from tests.support.memory_node import MemoryNode
from tests.support.memory_store import refusing
from tests.support.waiting import wait_until

DEFAULT_TIMEOUT_S = connection.TIMEOUT_S
"""Read before the fixtures raise it for a slow host."""


class Cluster(MemoryNode):
    """A node that can stop answering, and can refuse writes."""

    is_silent = False
    write_error = None

    def __init__(self):
        super().__init__()
        self.store.refuse = refusing(self.store, self._refuse_write)

    def _serve(self, request):
        if not self.is_silent:
            super()._serve(request)

    def _refuse_write(self, operation):
        is_write = operation["op"] != "get" and not operation["op"].startswith("session_")
        return refusal(self.write_error.code) if self.write_error and is_write else None


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(outages, "RETRY_S", 0.005)
    monkeypatch.setattr(outages, "ANSWER_MS", 100)
    with Cluster() as node:
        yield node


@pytest.fixture
def cache(make, cluster):
    return make(cluster.endpoint, ignore_exc=True)


def the_client():
    [shared] = connection._shared.values()
    return shared.client


def begin_outage(cache, cluster):
    [shared] = connection._shared.values()
    cluster.is_silent = True
    shared._timeout = the_client()._timeout = 0.02
    wait_until(lambda: cache.get("any") is None and outage_of(the_client()).is_known)
    shared._timeout = the_client()._timeout = 60


def end_outage(cluster):
    cluster.is_silent = False
    outage_of(the_client()).routing.on_contact(cluster.endpoint, None)  # ends its backoff
    wait_until(lambda: not outage_of(the_client()).is_known)


def test_an_outage_raises_after_the_timeout_by_default(make, cluster):
    cache, cluster.is_silent = make(cluster.endpoint, timeout=0.01), True

    with pytest.raises(RequestError):
        cache.get("a")
    assert the_client()._timeout == 0.01


def test_backends_with_the_same_options_share_a_client(make, cluster):
    for options in ({}, {"timeout": None, "ignore_exc": False}, {"unknown": 1}):
        make(cluster.endpoint, **options).get("a")

    assert the_client()._timeout == connection.TIMEOUT_S
    assert DEFAULT_TIMEOUT_S == 5


@pytest.mark.parametrize(
    "options",
    [
        {"timeout": 0},
        {"timeout": -1},
        {"timeout": "1"},
        {"timeout": float("nan")},
        {"ignore_exc": "no"},
    ],
)
def test_an_invalid_option_is_named(make, options):
    with pytest.raises(ValueError, match=f"the cache option {next(iter(options))} is"):
        make("", **options)


def test_during_an_outage_every_call_is_a_miss_without_a_request(cache, cluster, monkeypatch):
    cache.set("a", 1)
    begin_outage(cache, cluster)
    monkeypatch.setattr(the_client(), "_perform", lambda *_: pytest.fail("a request was sent"))

    assert cache.get("a") is None
    assert cache.get_many(["a"]) == {}
    assert not cache.set("a", 2)
    assert cache.failures_of_set_many({"a": 2}) == cache.failures_of_set_many({"a": 2}, -1) == ["a"]
    assert [cache.has("a"), cache.add("b", 1), cache.add("b", 1, -1)] == [False] * 3
    assert cache.delete("a") is False
    assert not cache.delete_many(["a"])
    assert not cache.clear()
    if cache.is_django:
        assert cache.get_or_set("a", 5) == 5
        assert cache.touch("a") is False
        with pytest.raises(ValueError, match="not found"):
            cache.incr("a")
    else:
        assert cache.inc("a") is None


def test_keys_that_could_not_be_changed_are_deleted_after_each_outage(cache, cluster, caplog):
    caplog.set_level(logging.INFO, "raftcache.integrations")
    values = dict.fromkeys(["set", "set_many", "delete", "delete_many", "settings"], "old")
    for _ in range(2):
        cache.set_many(values)
        begin_outage(cache, cluster)
        cache.set("set", "new")
        cache.set_many({"set_many": "new"})
        cache.delete("delete")
        cache.delete_many(["delete_many"])
        end_outage(cluster)

        assert cache.get_many(values) == {"settings": "old"}
        cache.set("set", "newer")
        assert cache.get("set") == "newer"
    assert [record.levelname for record in caplog.records] == ["WARNING", "INFO"] * 2


@pytest.mark.parametrize("spare", [0, 1])
def test_the_keys_to_delete_after_an_outage_are_limited(cache, cluster, monkeypatch, caplog, spare):
    size = len(cache.prefix + "a") + connection.KEY_OVERHEAD_BYTES
    monkeypatch.setattr(connection, "OUTDATED_BYTES_MAX", 2 * size - spare)
    for count in (1, 2):
        cache.set_many(dict.fromkeys("abcd", 1))
        begin_outage(cache, cluster)
        cache.delete_many("aa")
        assert caplog.text.count("too many keys") == count - 1
        cache.delete_many("bcd")
        end_outage(cluster)

        assert cache.get_many("abcd") == {"c": 1, "d": 1}
        assert caplog.text.count("too many keys") == count


def test_20_000_keys_are_remembered_during_an_outage(cache, cluster, caplog):
    begin_outage(cache, cluster)

    cache.delete_many(f"{number:032}" for number in range(20_000))

    assert "too many keys" not in caplog.text


def test_deletions_continue_where_another_outage_has_stopped_them(cache, cluster, monkeypatch):
    monkeypatch.setattr(connection, "OUTDATED_PAGE", 2)
    cache.set_many(dict.fromkeys("abcde", "old"))
    begin_outage(cache, cluster)
    cache.set_many(dict.fromkeys("abcde", "new"))
    end_outage(cluster)
    delete, sizes = bulk.delete, []

    def fail_once(client, names):
        sizes.append(len(names))
        if len(sizes) == 2:
            raise Overloaded("no answer")
        delete(client, names)

    monkeypatch.setattr(bulk, "delete", fail_once)
    assert cache.get("e") is None
    end_outage(cluster)

    assert cache.get_many("abcde") == {}
    assert sizes == [2, 2, 2, 1]


def test_clear_is_repeated_after_an_outage(cache, cluster, monkeypatch):
    monkeypatch.setattr(connection, "OUTDATED_BYTES_MAX", 0)
    cache.set("a", 1)
    begin_outage(cache, cluster)
    cache.clear()
    end_outage(cluster)

    assert cache.get("a") is None


def test_an_old_value_that_a_full_disk_cannot_delete_is_not_returned(make, cache, cluster, caplog):
    cache.set("a", "old")
    cluster.write_error = NoSpace

    with pytest.raises(NoSpace):
        make(cluster.endpoint).set("a", "new")
    assert not cache.set("a", "new")
    assert cache.get("a") is None
    assert caplog.text.count("all calls are cache misses") == 1
    cluster.write_error = None
    assert cache.get("a") is None


@pytest.mark.parametrize(("error", "method"), [(Forbidden, "set"), (TooLarge, "add")])
def test_errors_other_than_outages_are_still_raised(cache, cluster, error, method):
    cluster.write_error = error

    with pytest.raises(error):
        getattr(cache, method)("a", 1)


def test_a_local_cluster_that_is_not_running_is_an_outage(make, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("RAFTCACHE_ENDPOINTS", raising=False)
    monkeypatch.setattr(fixture, "is_loaded", False)

    assert make("", ignore_exc=True).get("a") is None
    with pytest.raises(NoLocalCluster):
        make("").get("a")


@pytest.mark.parametrize("error", [Timeout, Unreachable])
def test_a_busy_program_retries_what_is_safe_to_retry(cache, monkeypatch, error):
    cache.set("a", 1)
    perform, errors = the_client()._perform, []

    def fail_once(*arguments):
        if errors:
            raise errors.pop()("the program was busy")
        return perform(*arguments)

    monkeypatch.setattr(the_client(), "_perform", fail_once)
    errors.append(error)
    cache.set("a", 2)
    errors.append(error)
    assert cache.get("a") == 2
    errors.append(error)
    assert cache.add("b", 1) is (error is Unreachable)
    assert not outage_of(the_client()).is_known


def test_a_call_waits_for_two_timeouts_if_the_probe_cannot_run(cache, monkeypatch):
    cache.set("a", 1)
    requests = []

    def time_out(*_arguments):
        requests.append(None)
        raise Timeout("no answer")

    monkeypatch.setattr(outages.Outage, "_probe", lambda *_: False)
    monkeypatch.setattr(the_client(), "_perform", time_out)

    assert [cache.get("a"), cache.add("a", 2), cache.get("a")] == [None, False, None]
    assert len(requests) == 2
