"""What a benchmark counts: successful requests that were sent and answered in time."""

import contextlib
from collections.abc import Callable
from typing import TypeVar

import msgspec
import pytest

from orchestrator.cli.commands.bench import _HEAD, _many, _short
from orchestrator.errors import CheckFailed
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.verification.bench.load_generator import Clock, slot_in
from orchestrator.verification.bench.loads import Load
from orchestrator.verification.bench.measure import Row, Times, measure_both, speed_of
from raftcache.client import Client

T = TypeVar("T")


def reply(**fields: object) -> bytes:
    return msgspec.msgpack.encode({"ok": True, "id": "000007", "node": "n1", **fields})


def test_a_reply_names_its_slot() -> None:
    assert slot_in(reply()) == 7


@pytest.mark.parametrize(
    ("frame", "words"),
    [
        (
            msgspec.msgpack.encode({"ok": False, "id": "000007", "error": "e", "message": "why"}),
            "a request was refused: e: why",
        ),
        (
            reply(results=[{"ok": True}, {"ok": False, "error": "too_large", "message": "big"}]),
            "a request was refused: too_large: big",
        ),
        (b"\xc1", "a request was refused: the answer can't be read"),
    ],
)
def test_error_reply_ends_the_measurement_with_its_message(frame: bytes, words: str) -> None:
    """Errors are answered quickly, so counting them would make a broken cluster look fast."""
    with pytest.raises(CheckFailed) as caught:
        slot_in(frame)

    assert caught.value.message == words


def test_only_requests_sent_after_the_warm_up_count() -> None:
    clock = Clock(1.0, 2.0)
    begin, end = clock.begin, clock.end

    assert clock.note(begin - 0.5, begin + 0.1)
    assert clock.note(begin + 0.1, begin + 0.3)
    assert not clock.note(begin + 0.2, end)

    assert clock.latencies == [pytest.approx(0.2)]
    assert clock.answered == 3


def test_latencies_are_ranked_and_batches_count_by_the_operation() -> None:
    clock = Clock(0.0, 2.0)
    clock.latencies = [number / 1_000 for number in range(100, 0, -1)]
    clock.answered = 200

    speed = speed_of(clock, Load(clients=1, batch=10), 4.0, 0.5)

    assert (speed.p50_ms, speed.p90_ms, speed.p99_ms, speed.max_ms) == (51.0, 91.0, 100.0, 100.0)
    assert speed.per_second == 500.0
    assert speed.cpu_us == 2_000.0


def test_measurement_without_replies_fails() -> None:
    with pytest.raises(CheckFailed, match="nothing was answered in time"):
        speed_of(Clock(0.0, 1.0), Load(clients=1), 0.0, 0.0)


def test_the_table_fits_a_terminal() -> None:
    assert len(_HEAD) <= 80
    assert {len(_short(number)) for number in (0.123, 9.994, 99.94, 1234.5)} == {4}
    assert len(_many(999_999)) == 7
    assert _many(1_970_533) == "1.97M"


def with_longer_retries(measure: Callable[[Times], T], times: Times) -> T:
    """Measure; repeat with longer times if a busy host answered nothing."""
    for factor in (1, 10):
        with contextlib.suppress(CheckFailed):
            return measure(
                Times(times.warm_up * factor, times.cluster * factor, times.floor * factor)
            )
    return measure(Times(times.warm_up, times.cluster * 100, times.floor * 100))


@pytest.mark.processes
def test_load_is_measured_on_the_cluster_and_the_baseline_server() -> None:
    with TemporaryCluster(1, prefix="raftcache-test-") as temporary:
        temporary.up()
        (endpoint,) = temporary.endpoints.values()
        pids = [node.pid for node in temporary.cluster.status().nodes if node.pid is not None]
        loads = [Load(clients=2, in_flight=4, mix="90/10"), Load(clients=2, batch=5)]

        def measure(times: Times) -> list[Row]:
            return [measure_both(endpoint, load, pids, times) for load in loads]

        rows = with_longer_retries(measure, Times(warm_up=0.05, cluster=0.3, floor=0.2))

        assert [row.load for row in rows] == loads
        for row in rows:
            assert row.cluster.per_second > 0
            assert row.floor.per_second > 0
            assert 0 < row.cluster.p50_ms <= row.cluster.p99_ms <= row.cluster.max_ms
        with Client(endpoint) as client:
            assert client.count("bench:") == loads[0].keys
