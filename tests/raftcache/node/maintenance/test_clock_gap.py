"""Keys count the time for which the cluster was stopped or asleep, and sessions do not."""

import pytest

from orchestrator.verification.simulation.profile import Profile
from raftcache.common.formats.job_keys import JOBS, encode_state, job_key
from raftcache.node.maintenance.clock_gap import LONG_OUTAGE_MS
from raftcache.storage.clock_file import CLOCK_NAME
from raftcache.store.machine import EXPIRED_MAX
from tests.support.simulated_nodes import ask_with_retries, elections, open_session, ready

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


class Cache:
    """A cluster with a token of ten seconds, and a key that tells how much it has aged."""

    def __init__(self, **settings):
        self.cluster, self.leader, self.others = ready(profile=Profile(**settings))
        self.write()
        self.cluster.run_ms(100)

    def write(self):
        self.written_ms = self.cluster.scheduler.true_ms
        assert self.ask("set", key=b"token", value=b"1", ttl_ms=10_000)["ok"]
        assert self.ask("set", key=b"day", value=b"1", ttl_ms=DAY_MS)["ok"]

    def ask(self, op, node=None, **fields):
        node = node or self.cluster.running[0].name
        return ask_with_retries(self.cluster, node, {"op": op, **fields})

    def kill(self, names=None, *, power=False):
        for name in names or [process.name for process in self.cluster.running]:
            self.cluster.kill(name, power=power)

    def start_after(self, duration_ms, names=None):
        self.cluster.sleep(duration_ms)
        for name in names or self.cluster.names:
            self.cluster.start(name)

    @property
    def age_ms(self):
        return DAY_MS - self.ask("get", key=b"day")["ttl_ms"]

    def check_real_age(self):
        age_ms = self.age_ms
        assert 0 <= self.cluster.scheduler.true_ms - self.written_ms - age_ms <= 1_500


def stop(cache):
    for name in cache.cluster.names:
        cache.cluster.stop(name)
    cache.cluster.run_until(lambda: not cache.cluster.alive)
    cache.start_after(20_000)


def crash(cache):
    cache.kill()
    cache.start_after(20_000)


def reboot(cache):
    cache.kill(power=True)
    cache.start_after(HOUR_MS)


def sleep(cache):
    cache.cluster.sleep(HOUR_MS)


def pause(cache):
    """Pause the followers first, so that old frames of the leader wait for them."""
    for name in [*cache.others, cache.leader]:
        cache.cluster.pause(name)
        cache.cluster.run_ms(250)
    cache.cluster.run_ms(2 * LONG_OUTAGE_MS)
    for name in cache.cluster.names:
        cache.cluster.resume(name)


every_gap = pytest.mark.parametrize("gap", [stop, crash, reboot, sleep, pause])


@every_gap
@pytest.mark.parametrize("nodes", [1, 3, 5])
def test_the_first_read_at_each_node_finds_no_expired_key(gap, nodes):
    cache = Cache(nodes=nodes, read_lease="always")
    assert cache.ask("get", cache.leader, key=b"token")["found"]

    gap(cache)
    calls = [cache.cluster.request(name, "get", key=b"token") for name in cache.cluster.names]
    cache.cluster.run_until(lambda: all(call.done for call in calls))

    assert [call.reply["found"] for call in calls] == [False] * nodes
    cache.check_real_age()


@every_gap
def test_the_first_write_finds_no_expired_key_and_gets_its_whole_time(gap):
    cache = Cache()

    gap(cache)

    assert cache.ask("incr", key=b"token", ttl_ms=5_000)["value"] == 1
    assert cache.ask("get", key=b"token")["ttl_ms"] > 4_900


@every_gap
def test_a_session_keeps_its_keys_and_replies_and_gets_its_whole_timeout(gap):
    cache = Cache()
    session = open_session(cache.cluster, cache.leader, 2_000)
    assert cache.ask("set", key=b"lock", value=b"", bind=True, session=session)["ok"]
    write = {"key": b"count", "session": session, "seq": 1, "ack": 0}
    assert cache.ask("incr", **write)["value"] == 1
    cache.cluster.run_ms(1_000)

    gap(cache)
    cache.cluster.elect()

    assert cache.ask("incr", **write)["value"] == 1
    cache.cluster.run_ms(1_900)
    assert cache.ask("get", key=b"lock")["found"]
    cache.cluster.run_ms(300)
    assert not cache.ask("get", key=b"lock")["found"]


@every_gap
def test_a_delayed_job_becomes_due(gap):
    cache = Cache()
    due_ms = cache.ask("next_job", prefix=b"queue/q/")["time_ms"] + 15_000
    assert cache.ask("set", key=job_key(b"queue/q/", JOBS, 1), value=encode_state(0, due_ms))["ok"]

    gap(cache)

    assert cache.ask("next_job", prefix=b"queue/q/")["wait_ms"] == 0


@pytest.mark.parametrize("outage_ms", [LONG_OUTAGE_MS - 2_000, LONG_OUTAGE_MS])
@pytest.mark.parametrize("survivor", ["n1", "n2", "n3"])
def test_an_outage_with_a_surviving_node_counts_from_one_minute_on(survivor, outage_ms):
    cache = Cache()
    cache.cluster.run_ms(3_000)
    victims = [name for name in cache.cluster.names if name != survivor]
    cache.kill(victims)
    cache.cluster.run_ms(1_000)

    cache.start_after(outage_ms, victims)

    if outage_ms < LONG_OUTAGE_MS:
        assert 3_000 <= cache.age_ms <= 3_500
    else:
        cache.check_real_age()


def test_a_restart_does_not_wind_back_the_keys_of_a_quiet_cluster():
    cache = Cache()
    cache.cluster.run_ms(5_000)

    cache.kill()
    cache.start_after(0)

    cache.check_real_age()


def test_a_node_that_missed_a_short_outage_does_not_add_it_to_later_keys():
    cache = Cache()
    absent, present = cache.others
    cache.kill([absent])
    cache.cluster.sleep(40_000)
    cache.write()

    cache.kill(power=True)
    cache.cluster.step_wall_clock(present, HOUR_MS)
    cache.start_after(5_000, [absent, present])

    cache.check_real_age()


@pytest.mark.parametrize("step_ms", [-DAY_MS, DAY_MS])
@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_one_wrong_wall_clock_is_outvoted_at_every_reboot(name, step_ms):
    cache = Cache()
    for step in (step_ms, -step_ms):
        cache.kill(power=True)
        cache.cluster.step_wall_clock(name, step)

        cache.start_after(HOUR_MS)

        cache.check_real_age()
        cache.cluster.run_ms(100)


def test_a_gap_that_a_majority_has_not_confirmed_is_never_added_to_later_keys():
    cache = Cache()
    cache.kill(power=True)
    cache.cluster.step_wall_clock("n1", -DAY_MS)
    cache.start_after(HOUR_MS, ["n1", "n2"])
    assert cache.age_ms < 1_000
    cache.write()

    cache.kill(power=True)
    cache.start_after(5_000, ["n2", "n3"])

    cache.check_real_age()


@pytest.mark.parametrize("step_ms", [-DAY_MS, DAY_MS])
@pytest.mark.parametrize("reboots", [False, True])
def test_a_step_of_all_wall_clocks_within_a_boot_changes_no_age(reboots, step_ms):
    cache = Cache()
    for name in cache.cluster.names:
        cache.cluster.step_wall_clock(name, step_ms)
    cache.cluster.run_ms(400 if reboots or step_ms < 0 else 0)

    cache.kill(power=reboots)
    cache.start_after(5_000)

    cache.check_real_age()


@pytest.mark.parametrize("damaged", [["n1"], ["n2"], ["n3"], ["n1", "n2"], ["n1", "n2", "n3"]])
def test_a_gap_counts_if_a_majority_has_its_clock_files(damaged):
    cache = Cache()
    cache.kill()
    for host in map(cache.cluster.hosts.get, damaged):
        host.disk.overwrite(f"{host.directory}/{CLOCK_NAME}", 0, b"damaged")

    cache.start_after(HOUR_MS)

    assert cache.ask("get", key=b"token")["found"] == (len(damaged) > 1)


@pytest.mark.slow
@pytest.mark.parametrize("kills_leader", [False, True])
def test_reads_wait_until_all_of_many_keys_have_expired(kills_leader):
    cache = Cache()
    cluster = cache.cluster
    for part in range(10):
        keys = [b"many/%d-%d" % (part, number) for number in range(EXPIRED_MAX)]
        ops = [{"op": "set", "key": key, "value": b"", "ttl_ms": 60_000} for key in keys]
        assert cache.ask("batch", ops=ops)["ok"]
    before = elections(cluster)
    server = cluster.process(cache.leader).server

    cluster.sleep(HOUR_MS)
    cluster.run_until(lambda: server.store.key_count < 10 * EXPIRED_MAX)
    assert not server.readiness.has_caught_up
    if kills_leader:
        cluster.kill(cache.leader)

    assert cache.ask("range", cache.others[0], prefix=b"many/", count_only=True)["count"] == 0
    assert (elections(cluster) > before) == kills_leader


@pytest.mark.slow
@pytest.mark.parametrize("full", [2, 3])
def test_full_disks_leave_the_data_readable_and_postpone_the_gap(full):
    cache = Cache()
    cluster = cache.cluster
    hosts = [cluster.hosts[name] for name in [*cache.others, cache.leader][:full]]
    for host in hosts:
        host.disk.capacity_bytes = 1
    while cluster.ask(cache.leader, "set", key=b"filler", value=bytes(500), timeout_ms=500)["ok"]:
        pass

    cluster.sleep(HOUR_MS)
    assert cache.ask("get", key=b"day")["found"]
    for host in hosts:
        host.restore_capacity()
    cluster.run_ms(3_000)

    assert not cache.ask("get", key=b"token")["found"]


def test_an_idle_cluster_writes_nothing():
    cache = Cache()
    cache.ask("delete", key=b"token")
    cache.cluster.run_ms(6_000)
    before = [host.contents() for host in cache.cluster.hosts.values()]

    cache.cluster.run_ms(3_000)

    assert [host.contents() for host in cache.cluster.hosts.values()] == before


@pytest.mark.parametrize("gap", [reboot, sleep])
@pytest.mark.parametrize("is_key_due", [False, True])
def test_a_leader_logs_and_reports_the_length_of_a_gap(gap, is_key_due, caplog):
    caplog.set_level("INFO", "raftcache.node")
    cache = Cache()
    if not is_key_due:
        assert cache.ask("delete", key=b"token")["ok"]
    assert cache.ask("status", cache.leader)["clock_gap"] is None

    gap(cache)
    cache.check_real_age()

    reported = cache.ask("status", cache.cluster.leader())["clock_gap"]
    assert reported["length_ms"] == pytest.approx(HOUR_MS, abs=3_000)
    assert caplog.text.count("skipped a gap of") == 1
