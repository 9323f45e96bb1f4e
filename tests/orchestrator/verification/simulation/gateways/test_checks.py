"""Each check of a run with gateways can fail, and each allowed case is counted."""

import pytest

from orchestrator.verification.simulation.run import run_seed
from orchestrator.verification.simulation.shrink import shrink, signature
from tests.mutation.bug import Planted, bug, in_gateway
from tests.mutation.catalogue import bug_named

from ..helpers import run_and_check, with_gateways

pytestmark = pytest.mark.slow

SEEDS = range(1, 61)
"""A change of the code changes the runs, so each test searches for a seed."""
POPS = "blocking.unacknowledged:UnacknowledgedPops"
AT_RECORDS = {"workers": ["record"] * 3, "aims": ["record.before_send"], "point_passes": 2}
BRIEF = {"faulty_ms": 2_000}
CACHES = {"workers": [], "gateways": 1, "cache_clients": 16}


def first_failure(planted, options, expected):
    with Planted(planted):
        outcomes = (run_seed(seed, options) for seed in SEEDS)
        return next((each for each in outcomes if expected in each.detail), None)


def edit(target, old, new):
    return bug("a mistake", "", in_gateway(target, old, new))


def failing_at_the_start(code):
    """Return a bug with which each gateway runs some code when it starts."""
    old = "self._state.channels.exchange.start()"
    return edit("server:RedisServer.start", old, f"{old}\n{code}")


LONG_OUTAGES = {
    **CACHES,
    "faults": ["outage"],
    "faulty_ms": 30_000,
    "think_us": [1_000_000, 2_000_000],
    "fault_pause_us": [5_000_000, 9_000_000],
}
GOES_ON = edit("execution.pipeline:Pipeline._count", "self.is_failing = True", "pass")
CASES = {
    "no write passes an earlier write": (
        edit(
            "backend.command_queue:CommandQueue._let_pass",
            "_overlap(names_of(entry), passed)",
            "False",
        ),
        {
            **CACHES,
            **BRIEF,
            "think_us": [0, 100_000],
            "small_input_bytes": 128,
            "disk_us": [20_000] * 2,
        },
    ),
    "commands behind a timeout fail": (GOES_ON, LONG_OUTAGES),
    "no DEL runs behind a copy": (GOES_ON, LONG_OUTAGES),
    "a job was lost": (
        bug_named("refuses a worker's write on a full disk"),
        {**AT_RECORDS, "aim_effects": ["fill_all_disks"]},
    ),
    "a job was lost (": (  # The gateway's death does not excuse an early acknowledgement.
        edit(f"{POPS}.keep", "is_delivered and not self.drops", "False"),
        AT_RECORDS,
    ),
    "was lost": (  # Nor does a late record excuse a job that the end of a session has dropped.
        edit(f"{POPS}.pop", "self.drops", "True"),
        {**AT_RECORDS, "faults": ["kill_gateway"]},
    ),
    "a job ran twice": (
        edit(
            "blocking.kept_pops:KeptPops._acknowledge_answered",
            "self._finish(pop, is_acknowledged=True)",
            "self._finish(pop, is_acknowledged=False)",
        ),
        {"faults": ["kill_gateway"]},
    ),
    "a pop stayed unacknowledged": (
        edit(f"{POPS}._resolve_all", "0 if is_done else RETRY_SECONDS", "5"),
        {},
    ),
    "no pop stays unacknowledged": (
        edit(f"{POPS}.resolve", "_Action.ACKNOWLEDGE", "_Action.RECORD_DELIVERY"),
        BRIEF,
    ),
    "the backlog drains": (
        edit(f"{POPS}.is_full", "len(self._open) >= KEPT_MAX", "True"),
        BRIEF,
    ),
    "a job was stored although its enqueue was refused": (
        edit(
            "connections.connection:Connection._write",
            "self._transport.write(data)",
            "self._transport.write(b'-ERR no\\r\\n' if data == b':1\\r\\n' else data)",
        ),
        {**BRIEF, "workers": ["pop"], "cache_clients": 0},
    ),
    "a job was recorded or moved although no reply was lost": (
        edit(
            "blocking.waiters:Waiters._pop_once",
            "plan, preferred = _plan_of_turn(waiter, command)",
            "plan, preferred = _plan_of_turn(waiter, command)\n"
            "await self._backend.execute(plan.operations, context)",
        ),
        {**BRIEF, "workers": ["move"]},
    ),
    "(linearizability)": (
        edit("commands.error_replies:_uncertain", "f'UNCERTAIN {reason}'", "'ERR'"),
        {"faults": ["cut_gateway"], "workers": [], "faulty_ms": 15_000},
    ),
    "a refused command discards its transaction": (
        bug_named("runs the rest of a transaction after a refused command"),
        {"workers": []},
    ),
    "a pending entry was lost": (
        edit(
            "connections.connection:Connection.data_received",
            "self._parser.feed(data)",
            "self._parser.feed(data.replace(b'workers', b'nobodys') if b'XACK' in data else data)",
        ),
        {**BRIEF, "workers": ["group"]},
    ),
    "a command in a job database waits": (
        bug_named("gives up a sent write of a job database at its deadline"),
        {"faults": ["outage"], "faulty_ms": 15_000},
    ),
    "no callback raises: ZeroDivisionError": (
        failing_at_the_start("asyncio.get_running_loop().call_later(1, divmod, 1, 0)"),
        BRIEF,
    ),
    "a gateway has logged KeyError": (
        failing_at_the_start("_log.error('an error', exc_info=KeyError())"),
        BRIEF,
    ),
    "no task of a gateway fails unnoticed": (
        failing_at_the_start("asyncio.create_task(asyncio.wait([]))"),
        BRIEF,
    ),
    "a gateway stops": (
        edit("server:RedisServer.close", "self._state.nodes.close()", "asyncio.sleep(1_000)"),
        BRIEF,
    ),
}


@pytest.mark.parametrize("expected", CASES)
def test_a_check_fails_for_a_bug(expected):
    planted, changes = CASES[expected]

    assert first_failure(planted, with_gateways(**changes), expected) is not None


@pytest.mark.parametrize(
    ("cause", "changes"),
    [
        ("repeat: the gateway died", {"faults": ["kill_gateway"]}),
        (
            "repeat: the gateway lost its session",
            {"faults": ["pause_gateway"], "faulty_ms": 30_000},
        ),
        (
            "repeat: the gateway dropped a write",
            {**AT_RECORDS, "aim_effects": ["fill_all_disks"], "faults": ["stop_gateway"]},
        ),
        ("repeat: the producer retried", {"faults": ["cut_gateway"]}),
        ("repeat: a consumer claimed", {"faults": ["kill_gateway"], "workers": ["group"] * 2}),
        ("loss: the record did not arrive in time", {**AT_RECORDS, "faults": ["kill_gateway"]}),
        ("loss: the connection broke", {"faults": ["break_client_connections"]}),
        ("delay: the reply", {"aims": ["record.before_send"], "aim_effects": ["cut_gateway"]}),
    ],
)
def test_an_allowed_case_is_counted(cause, changes):
    outcomes = (run_and_check(seed, with_gateways(**changes)) for seed in SEEDS)

    assert any(name.startswith(f"allowed {cause}") for each in outcomes for name in each.counts)


def test_a_failing_run_shrinks_to_what_it_needs():
    planted = bug_named("refuses a worker's write on a full disk")
    options = with_gateways(faults=["fill_all_disks", "transfer"], aims=["stop.in_drain"])
    failed = first_failure(planted, options, "a job was lost")
    runs = iter(range(25))

    with Planted(planted):
        found = shrink(failed, options, go_on=lambda: next(runs, None) is not None)
        repeated = run_seed(failed.seed, found.options)

    assert signature(repeated.failure) == signature(failed.failure)
    assert repeated.trace_hash == found.outcome.trace_hash
    assert {kind for _, kind in repeated.strikes} == {"fill_all_disks"}
    assert repeated.profile.aims == ()
    assert any(line.split()[1].startswith("record-") for line in repeated.trace[-3:])
