"""Checks the end of a run, without faults.

All nodes have the same state and history, all requests are answered, and the clients' history has
no errors. Keys with a TTL expire without being read, and reads at any node renew a sliding TTL.
Nodes know the size of their sessions, and a session expires in time even without writes. A watch of
a future revision is notified when that revision is written.
"""

from random import Random

from raftcache.store.collections.actions import Pop, Push
from raftcache.store.machine import StateDiverged
from raftcache.store.state.reply_cache import Session
from raftcache.store.state.sessions import CACHED_REPLY_OVERHEAD_BYTES, SESSION_BYTES

from ...generator import Request
from ..cluster import SimulatedCluster
from ..profile import Profile
from ..workload.history import RunHistory
from ..workload.requests import COUNTED_WITH_TTL, WITH_TTL
from ..world.calls import SimulatedCall
from ..world.io_threads import SLOW_FACTOR

FOUND_MAX = 10
REST_MS = 2_500  # A watch of a second may have another one of grace.
"""How long a node may keep state of ended requests."""
REST_STEP_MS = 20
LATE_TICKS = 5
"""How many ticks after its timeout a request may be answered."""
BACK = (0, 1, 5, 30)
"""How far back the nodes' histories are compared: in revisions and log indexes."""


def check_final_state(cluster: SimulatedCluster, history: RunHistory) -> None:
    """Check a run after all nodes are up and agree.

    Raises:
        AssertionError: a check failed.
    """
    checks = cluster.checks
    checks.check_all(cluster.running)
    checks.elections.on_end(cluster.profile.election_ticks_max - cluster.profile.election_ticks_min)
    for process in cluster.running:
        checks.model.compare(process.name, process.server.store)
    digests = cluster.digests()
    assert len(set(digests.values())) == 1, f"all nodes hold the same state: {digests}"
    _check_past(cluster)
    check_answered(cluster)
    check_rest(cluster)
    found = history.errors()
    assert not found, "\n".join(found[:FOUND_MAX])


def _check_past(cluster: SimulatedCluster) -> None:
    """Check that all nodes have the same history: past revisions, and digests of past indexes.

    All have applied the same entries. Late requests of clients may add entries that some nodes know
    earlier than others, so the newest index is read once, at the start.
    """
    store = cluster.process(cluster.names[0]).server.store
    newest_rev, newest = store.store_rev, store.last_applied
    for back in BACK:
        at_rev, at = max(0, newest_rev - back), max(0, newest - back)
        pages = []
        digests = []
        for name in cluster.names:
            page = cluster.ask(name, "range", prefix=b"", at_rev=at_rev, read="local")
            # The history in a snapshot has no lifetimes, and the time left depends on the moment.
            items = [item | {"ttl_ms": None, "session": None} for item in page.get("items", ())]
            pages.append((page["ok"], items))
            digest = cluster.ask(name, "hash", at=at)
            digests.append((digest["ok"], digest.get("digest")))
        assert pages.count(pages[0]) == len(pages), f"one state at revision {at_rev}: {pages}"
        assert digests.count(digests[0]) == len(digests), f"one state at index {at}: {digests}"


def check_rest(cluster: SimulatedCluster) -> None:
    """Check that no request stays in a node after its time.

    A node counts the timeout from when it reads the request, perhaps after a pause. If it has
    forwarded the request and the frame was lost, it waits for the whole timeout: three seconds for
    a membership change.
    """
    profile = cluster.profile
    # One write may be the slowest that this profile allows.
    slowest_us = profile.disk_us[1] * (SLOW_FACTOR if profile.slow_disk else 1)
    rest_us = cluster.scheduler.now_us + REST_MS * 1_000
    rest_us = max([rest_us, *(end_us(cluster, call) for call in _unanswered(cluster))])
    end_ms = (rest_us + 2 * slowest_us) // 1_000
    while (waiting := _waiting(cluster)) and cluster.scheduler.now_ms < end_ms:
        cluster.run_ms(REST_STEP_MS)
    assert not waiting, f"whoever is not asked is at rest: {', '.join(waiting)}"


def end_us(cluster: SimulatedCluster, call: SimulatedCall) -> int:
    """Return when a request is overdue, if it is read at once or after the last pause."""
    late_ms = LATE_TICKS * cluster.profile.tick_ms
    return max(call.sent_us, cluster.healed_us) + (call.timeout_ms + late_ms) * 1_000


def _unanswered(cluster: SimulatedCluster) -> list[SimulatedCall]:
    """Return the unanswered requests that were received by processes which still run."""
    lives = {name: host.lives for name, host in cluster.hosts.items() if host.is_running}
    calls = cluster.calls.values()
    return [call for call in calls if not call.done and call.life == lives.get(call.node)]


def _waiting(cluster: SimulatedCluster) -> list[str]:
    found = []
    for process in cluster.running:
        server = process.server
        waiting = {
            "requests": not server.router.is_idle,
            "requests that are counted": any(server.router.load),
            "watches": bool(len(server.router.watches)),
            "digests": not server.operations.is_idle,
            "bytes for the disk": process.storage is not None and process.storage.queued_bytes,
            "reads": server.raft.state.read_waiting,
        }
        found += [f"{what} wait in {process.name}" for what, is_left in waiting.items() if is_left]
    return found


def check_answered(cluster: SimulatedCluster) -> None:
    """Check that each running process has answered its requests in time."""
    for call in _unanswered(cluster):
        in_time = end_us(cluster, call) > cluster.scheduler.now_us
        assert in_time, f"every request is answered: {call}"


EXPIRED_MS = 3_000
"""Without faults, all keys with a TTL must be gone after this time."""
SLIDING_MS = 400
READS = 25
READ_EVERY_MS = 40
"""More than a tenth of the TTL: earlier reads don't renew the TTL."""
SESSION_MS = 200
ENDED_MS = 3_000
"""A session must have ended after this time, even with the slowest clock."""
TOLD_MS = 100
"""A node must answer within this time."""
WATCH_MS = 5_000
MAJORITY_OF_OTHERS = 2
STRAY_MS = 15_000
STRAY_STEP_MS = 15
"""The time between writes while a node's state differs: digests are compared every few entries."""
CROWD = 12
CROWD_EVERY_MS = 1
_SMALL_SET: Request = ("set", {"value": "here"})
_LARGE_PUSH: Request = ("collection", {"type": "list", "action": Push([b"here" * 30] * 12)})
CHANGES = 48
_POP: Request = ("collection", {"type": "list", "action": Pop()})
_TIMED_SET: Request = ("set", {"value": "here", "ttl_ms": 3_600_000})
_PERSIST: Request = ("expire", {"ttl_ms": None})
QUICK_DISK_US = 5_000
QUICK_LINK_US = 3_000


def check_service(cluster: SimulatedCluster) -> None:
    """Check all promises that apply to the profile.

    Raises:
        AssertionError: a promise was broken.
    """
    profile = cluster.profile
    if profile.sessions and {"ttl", "incr_ttl"} & set(profile.deeds):
        _check_expired(cluster)
    _check_weights(cluster)
    if profile.watchers and not profile.is_full:
        _check_awaited(cluster)
    if profile.is_full:
        _check_room(cluster)
        _check_evictions_of_changing_keys(cluster)
    if profile.sessions:
        _check_session(cluster)
        if _is_quick(profile) and not profile.is_full and "ttl" in profile.deeds:
            _check_sliding(cluster)
    if profile.sessions or profile.watchers:
        cluster.elect()


def check_divergence(cluster: SimulatedCluster) -> None:
    """Change a node's state, and check that the node detects this and stops.

    This ends the run, because the cluster is damaged then.
    """
    leader = cluster.elect()
    others = [process for process in cluster.running if process.name != leader]
    if len(others) < MAJORITY_OF_OTHERS or not cluster.profile.diverge_state:
        return
    cluster.checks.enabled = False
    stray = others[0]
    keyspace = stray.server.store.keyspace
    keyspace.put(b"astray", b"", keyspace.get(b"astray"))
    end_ms = cluster.scheduler.now_ms + STRAY_MS
    ends: list[tuple[str, Exception]] = []
    cluster.on_defect = lambda name, defect: ends.append((name, defect))
    while not ends and cluster.scheduler.now_ms < end_ms:
        cluster.request(leader, "set", key="astray", value="not yet")
        cluster.run_ms(STRAY_STEP_MS)
    assert ends, f"{stray.name} goes on, though its state is not what most have"
    name, defect = ends[0]
    assert name == stray.name, f"{stray.name} is astray, and {name} ends by {defect!r}"
    assert isinstance(defect, StateDiverged), f"{name} is astray, and ends by {defect!r}"


def _is_quick(profile: Profile) -> bool:
    """Return whether all messages arrive, and soon."""
    lossless = profile.loss == profile.reorder == profile.slow_disk == 0
    quick = profile.disk_us[1] <= QUICK_DISK_US and profile.delay_us[1] <= QUICK_LINK_US
    return lossless and quick


def _check_expired(cluster: SimulatedCluster) -> None:
    """Check that keys with a TTL expire in time without being read.

    Assumes that there are no faults and no writes.
    """
    left = [*WITH_TTL, COUNTED_WITH_TTL]
    end_ms = cluster.scheduler.now_ms + EXPIRED_MS
    while left and cluster.scheduler.now_ms < end_ms:
        cluster.run_ms(TOLD_MS)
        # A read would renew a sliding TTL.
        keyspace = cluster.process(cluster.elect()).server.store.keyspace
        left = [key for key in left if keyspace.get(key.encode()) is not None]
    assert not left, f"{left} outlive their time by far, with a leader and no faults"


def _check_weights(cluster: SimulatedCluster) -> None:
    """Check that each node knows the size of its sessions."""
    for process in cluster.running:
        sessions = process.server.store.keyspace.sessions
        weight = sum(map(_weight_of, map(sessions.get, sessions.ids())))
        known = sessions.size_bytes
        assert known == weight, f"{process.name}: the sessions have {weight} bytes, not {known}"


def _weight_of(session: Session | None) -> int:
    """Return a session's size, computed from its content."""
    assert session is not None, "it is in the table"
    kept = [stored.reply for stored in session.replies.values()]
    kept += [run.digests + run.reply for run in session.runs]
    return SESSION_BYTES + CACHED_REPLY_OVERHEAD_BYTES * len(kept) + sum(map(len, kept))


def _check_session(cluster: SimulatedCluster) -> None:
    """Check that a session expires in time, without any writes."""
    opened = cluster.ask(cluster.elect(), "session_open", ttl_ms=SESSION_MS)
    if not opened["ok"]:
        return  # There are too many.

    def is_gone() -> bool:
        store = cluster.process(cluster.elect()).server.store
        # A request for the session would be a write.
        return opened["session"] not in store.keyspace.sessions

    end_ms = cluster.scheduler.now_ms + ENDED_MS
    while not is_gone() and cluster.scheduler.now_ms < end_ms:
        cluster.run_ms(TOLD_MS)
    assert is_gone(), f"a session of {SESSION_MS} ms ends within {ENDED_MS} ms though nobody writes"


def _check_sliding(cluster: SimulatedCluster) -> None:
    """Check that reads at a follower renew a key's TTL."""
    leader = cluster.elect()
    others = [process.name for process in cluster.running if process.name != leader]
    made = cluster.ask(leader, "set", key="sliding", value="on", ttl_ms=SLIDING_MS, sliding=True)
    if not (made["ok"] and others):
        return
    for _ in range(READS):
        cluster.run_ms(READ_EVERY_MS)
        seen = cluster.ask(others[0], "get", key="sliding")
        if not seen["ok"] or cluster.leader() != leader:
            return
        assert seen["found"], f"reads from {others[0]} don't renew a sliding TTL"


def _check_evictions_of_changing_keys(cluster: SimulatedCluster) -> None:
    """Check the cache size while the candidates for eviction are changed by unapplied entries.

    Lists are popped and grow again. Strings lose their deadline, and are written again. The leader
    corrects an excess at its next tick, so the size is checked after each request.
    """
    profile = cluster.profile
    if profile.eviction == "none":
        return
    write, change = (_LARGE_PUSH, _POP) if "collection" in profile.deeds else (_TIMED_SET, _PERSIST)
    leader = cluster.elect()
    store = cluster.process(leader).server.store
    most = max(profile.cache_bytes, store.data_bytes)
    random = Random(f"{cluster.seed}/evictions")
    calls = []
    for _ in range(CHANGES):
        op, fields = random.choice((write, write, change))
        calls.append(cluster.request(leader, op, key=f"crowd-{random.randrange(CROWD)}", **fields))
        cluster.run_ms(CROWD_EVERY_MS)
        assert store.data_bytes <= most, f"evictions left {store.data_bytes} bytes, not {most}"
    cluster.run_until(lambda: all(call.done for call in calls))  # Some writes wait for memory.
    cluster.elect()


def _check_room(cluster: SimulatedCluster) -> None:
    """Check that many concurrent writes don't exceed the cache size."""
    profile = cluster.profile
    leader = cluster.elect()
    store = cluster.process(leader).server.store
    # Below half of the size, entries that are not applied yet are not counted.
    looks = store.data_bytes * 2 > profile.cache_bytes
    most = max(profile.cache_bytes, store.data_bytes)
    for number in range(CROWD):
        op, fields = _LARGE_PUSH if "collection" in profile.deeds else _SMALL_SET
        cluster.request(leader, op, key=f"crowd-{number}", **fields)
        cluster.run_ms(CROWD_EVERY_MS)
    cluster.elect()
    fits = store.data_bytes <= most or not looks
    assert fits, f"the cache has {store.data_bytes} bytes, and may have {profile.cache_bytes}"
    gone = [event for event in cluster.checks.model.events if event[0] == "evict"]
    assert not gone or profile.eviction != "none", f"nothing may go, and this went: {gone}"


def _check_awaited(cluster: SimulatedCluster) -> None:
    """Check that a watch of a future revision is notified when it is written."""
    leader = cluster.elect()
    process = cluster.running[0]
    wanted = process.server.store.store_rev + 2
    call: SimulatedCall = cluster.request(
        process.name, "watch", key="progress", from_rev=wanted, wait_ms=WATCH_MS
    )
    cluster.run_ms(TOLD_MS)
    for value in ("one", "two"):
        if not cluster.ask(leader, "set", key="progress", value=value)["ok"]:
            return
    cluster.elect()
    cluster.run_ms(TOLD_MS)
    is_done = call.done or process.server.store.store_rev < wanted
    assert is_done, f"{process.name} does not notify a watch from revision {wanted}"
