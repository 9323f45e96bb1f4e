"""claim_job and next_job, and the index of jobs behind them."""

from random import Random

import pytest

from orchestrator.verification.simulation.invariants.model_store import ModelStore
from raftcache.common.formats.job_keys import (
    CLAIMS,
    DATA,
    ERRORS,
    JOBS,
    encode_state,
    job_key,
    parse_key,
    parse_state,
)
from raftcache.raft.types import Entry, EntryKind
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from raftcache.store.model.results import ClaimResult
from raftcache.store.snapshots.reader import Restorer
from raftcache.store.state import job_index
from tests.support.effort import scaled

MAIL = b"queue/mail/"
NESTED = job_key(MAIL, JOBS, 2) + b"/queue/mail/"


class Store:
    """A state machine with one session, and the model that gets the same entries."""

    def __init__(self, version=c.COMMAND_VERSION):
        self.machine, self.model, self.now_ms = StateMachine(), ModelStore(), 1_000
        self.apply(c.RaiseVersion(version), c.OpenSession(10**7))

    def apply(self, *commands):
        index, data = self.machine.last_applied + 1, c.encode_commands(commands, self.now_ms)
        self.model.apply(Entry(term=1, index=index, kind=EntryKind.COMMANDS, data=data))
        return self.machine.apply(index, data)

    def put(self, ids, attempts=0, due_ms=0):
        self.apply(*[op for job in ids for op in putting(MAIL, job, attempts, due_ms)])

    def claim(self):
        return self.apply(c.ClaimJob(MAIL, b"token", 3, 1))[0]

    def wait_ms(self, queue=MAIL):
        return self.machine.read(c.NextJob(queue)).wait_ms

    def has(self, folder, job):
        return self.machine.find(job_key(MAIL, folder, job)) is not None

    def restore(self):
        run, restorer = self.machine.begin_snapshot(), Restorer()
        while (piece := run.next_slice(1_024)) is not None:
            restorer.feed(piece)
        self.machine = StateMachine.resume(*restorer.finish())


def putting(queue, job, attempts, due_ms):
    state = b"%06d" % attempts if due_ms is None else encode_state(attempts, due_ms)
    return c.Set(job_key(queue, DATA, job), b"v"), c.Set(job_key(queue, JOBS, job), state)


@pytest.mark.parametrize("state", [(0, 0), (1, 1), (999_999, 2**44 - 1), (7, 1_234_567_890_123)])
def test_state_has_one_length_and_is_read_as_its_attempts_by_earlier_releases(state):
    value = encode_state(*state)

    assert (parse_state(value), int(value), len(value)) == (state, state[0], 28)


@pytest.mark.parametrize("queue", [MAIL, b"shop/queue//a%2Fb/", NESTED])
@pytest.mark.parametrize("folder", [DATA, JOBS, CLAIMS, ERRORS])
def test_keys_are_parsed(queue, folder):
    assert parse_key(job_key(queue, folder, 7)) == (queue, folder, 7)
    assert parse_key(job_key(queue, folder, 7) + b"\n") is None
    assert parse_key(job_key(b"other/", folder, 7)) is None


def test_job_is_free_exactly_when_its_delay_ends_and_then_has_its_place():
    store = Store()
    store.put([1], due_ms=1_500)
    assert store.wait_ms() == 500
    store.put([2, 3])

    store.now_ms = 1_499
    assert store.claim().job == 2
    store.now_ms = 1_500
    assert [store.claim().job for _ in range(3)] == [1, 3, None]
    assert store.wait_ms() is None


@pytest.mark.parametrize(("exhausted", "job"), [(19, 100), (20, None)])
def test_claim_sets_a_bounded_number_of_jobs_aside(exhausted, job):
    store = Store()
    store.put(range(exhausted), attempts=3)
    store.put([100])

    result = store.claim()

    assert (result.job, result.more) == (job, job is None)
    assert store.machine.key_count == exhausted + 2 + (job is not None)


@pytest.mark.parametrize(
    ("attempts", "due_ms", "abandoned"),
    [(0, 0, False), (1, 0, True), (1, None, True), (1, 1, False)],
)
def test_claim_tells_whether_the_last_attempt_ended_without_a_release(attempts, due_ms, abandoned):
    store = Store()
    store.put([1], attempts, due_ms)
    size = store.machine.data_bytes + c.ClaimJob(MAIL, b"token", 3, 1).growth(store.machine)

    assert store.claim() == ClaimResult(False, 1, attempts + 1, store.machine.store_rev, abandoned)
    assert store.machine.data_bytes == size


def test_claim_reads_few_records_behind_many_delayed_and_claimed_jobs(monkeypatch):
    store, read = Store(), []
    store.model.apply = lambda _entry: None
    store.put(range(500))
    store.apply(*[c.ClaimJob(MAIL, b"token", 3, 1)] * 500)
    store.put(range(500, 1_000), due_ms=10**6)
    store.put(range(1_000, 1_500), due_ms=5)
    unpack = job_index.unpack
    for module in ("job_index", "table"):
        monkeypatch.setattr(
            f"raftcache.store.state.{module}.unpack", lambda one: read.append(one) or unpack(one)
        )

    assert store.claim().job == 1_000
    assert len(read) <= 4 * c.JOBS_EXAMINED


@pytest.mark.parametrize(
    "damage",
    [
        c.Set(job_key(MAIL, JOBS, 1), b"many"),
        c.Expire(job_key(MAIL, JOBS, 1), 10**6),
        c.SetWithOptions(job_key(MAIL, JOBS, 1), b"000000", None, False, 1),
        c.Delete(job_key(MAIL, DATA, 1)),
    ],
)
@pytest.mark.parametrize("is_restored", [False, True])
def test_job_whose_keys_were_changed_by_hand_is_passed_over(damage, is_restored):
    store = Store()
    store.model.apply = lambda _entry: None
    store.put([1, 2])
    store.apply(damage)
    if is_restored:
        store.restore()

    assert [store.claim().job, store.claim().job] == [2, None]


def test_claim_of_a_session_that_has_ended_changes_nothing():
    store = Store()
    store.put([1])
    store.apply(c.CloseSession(1))

    assert (store.claim().error, store.wait_ms()) == ("session_expired", 0)


@pytest.mark.parametrize("version", [5, 6])
def test_error_is_removed_with_the_data_only_since_version_6(version):
    store = Store(version)
    store.put([1, 2])
    store.apply(*[c.Set(job_key(MAIL, ERRORS, job), b"failed") for job in (1, 2)])

    store.apply(c.Delete(job_key(MAIL, DATA, 1)), c.Delete(job_key(MAIL, JOBS, 2)))

    assert (store.has(ERRORS, 1), store.has(ERRORS, 2)) == (version == 5, True)


def test_claim_does_not_outlive_its_job():
    store = Store()
    store.put([1])
    store.claim()

    store.apply(c.DeleteUnbound(b"", None))

    assert store.machine.key_count == 0


def test_jobs_of_version_5_are_claimed_after_the_upgrade():
    store = Store(5)
    store.put([1], due_ms=None)
    store.restore()

    store.apply(c.RaiseVersion(6))

    assert store.claim().job == 1


def test_index_is_freed_in_steps():
    store = Store()
    store.model.apply = lambda _entry: None
    store.put(range(2_500))

    assert [store.machine.keyspace.jobs.free(1_000) for _ in range(2)] == [False, True]


def draw(random, store):
    queue, job = random.choice([MAIL, NESTED]), random.randrange(70)
    session = max(store.model.sessions, default=1)
    due_ms = random.choice([None, 0, 1, store.now_ms + random.randrange(300)])
    attempts, folder = random.randrange(5), random.choice([DATA, JOBS, CLAIMS])
    many = [op for one in range(job) for op in putting(queue, one, attempts, due_ms)]
    return random.choice(
        [
            *[c.ClaimJob(queue, b"token", 3, session)] * 5,
            c.Txn((), putting(queue, job, attempts, due_ms), ()),
            c.Batch(tuple(many)),
            c.Set(job_key(queue, ERRORS, job), b"failed"),
            c.Delete(job_key(queue, folder, job)),
            c.DeleteRange(job_key(queue, folder, job // 2), job_key(queue, folder, job)),
            c.SetWithOptions(job_key(queue, CLAIMS, job), b"token", None, False, session),
            random.choice([c.CloseSession(session), c.OpenSession(500), c.OpenSession(10**6)]),
        ]
    )


@pytest.mark.parametrize("seed", range(scaled(10)))
def test_store_agrees_with_the_model_also_after_snapshots(seed):
    random, store = Random(seed), Store()
    for _ in range(60):
        store.now_ms += random.randrange(100)
        store.apply(*[draw(random, store) for _ in range(random.randrange(4))])
        store.model.compare("the store", store.machine)
        if random.random() < 0.1:
            store.restore()
