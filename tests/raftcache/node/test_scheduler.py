"""Steps run when they are registered, in their order; a pause of the process is one tick."""

import pytest

from raftcache.node.scheduler import CHECK_MS, TIMERS, Scheduler, Step


class Recording(Scheduler):
    """A scheduler with ticks of 10 ms, just after its first tick at 1,010."""

    def __init__(self):
        super().__init__(10)
        self._ran = []
        for step in set(Step) - {Step.CHECK}:
            self.actions[step] = lambda step=step: self._ran.append(step)
        self.start(1_000)
        assert self.turn(1_010) == [step for step in Step if step is not Step.CHECK]

    def turn(self, now_ms):
        self._ran = []
        self.begin_turn(now_ms)
        self.run(Step)
        return self._ran


def test_no_step_runs_until_all_timers_are_checked() -> None:
    scheduler = Recording()

    assert scheduler.due_ms == 1_010 + CHECK_MS
    assert scheduler.turn(scheduler.due_ms - 1) == []
    assert scheduler.turn(scheduler.due_ms) == sorted(TIMERS - {Step.CHECK})
    assert scheduler.ticks == 1 + CHECK_MS // 10


def test_a_step_whose_place_has_passed_runs_at_once_in_another_turn() -> None:
    scheduler = Recording()
    scheduler.actions[Step.APPLY] = lambda: [*map(scheduler.wake, (Step.PEERS, Step.REPLICATE))]
    scheduler.wake(Step.APPLY)

    assert scheduler.turn(1_011) == [Step.PEERS]
    assert scheduler.due_ms == 0
    assert scheduler.turn(1_011) == [Step.REPLICATE]


@pytest.mark.parametrize("now_ms", [1_011, 1_020])
def test_a_retry_takes_the_next_turn_and_needs_none_before_the_tick(now_ms) -> None:
    scheduler = Recording()
    scheduler.retry(Step.TRANSFER)

    assert scheduler.due_ms == 1_020
    assert [scheduler.turn(now_ms), scheduler.turn(now_ms)] == [[Step.TRANSFER], []]


@pytest.mark.parametrize(
    ("step", "wanted_ms", "due_ms"),
    [
        (Step.ELECTION, 1_033, 1_033),
        (Step.CLOCK, 1_030, 1_030),
        (Step.CLOCK, 1_031, 1_040),
        (Step.CLOCK, 0, 1_020),
    ],
)
def test_a_deadline_replaces_the_former_and_is_a_tick_for_a_timer(step, wanted_ms, due_ms) -> None:
    scheduler = Recording()
    scheduler.wake_at(step, 1_012)
    scheduler.wake_at(step, wanted_ms)

    assert scheduler.due_ms == due_ms
    assert scheduler.turn(due_ms - 1) == []
    assert scheduler.turn(due_ms) == ([Step.TICK, step] if step in TIMERS else [step])


def test_a_tick_that_is_a_little_late_does_not_shift_the_others() -> None:
    scheduler, ticked = Recording(), []
    for now_ms in (1_023, 1_030, 1_039, 1_040):
        scheduler.wake_at_tick(Step.DISK)
        ticked.append(scheduler.turn(now_ms) == [Step.DISK, Step.TICK])
        assert not scheduler.is_late

    assert ticked == [True, True, False, True]


@pytest.mark.parametrize("planned", [1, 5])
def test_a_pause_counts_as_the_ticks_up_to_the_first_deadline(planned) -> None:
    scheduler = Recording()
    scheduler.wake_at(Step.TICK, 1_010 + 10 * planned)

    scheduler.turn(3_601_000)
    assert (scheduler.ticks, scheduler.is_late) == (1 + planned, True)
    scheduler.turn(3_601_000)
    assert (scheduler.ticks, scheduler.is_late) == (1 + planned, False)
