"""Steps run when they are registered, in their order; a pause of the process is one tick."""

import pytest

from raftcache.node.scheduler import CHECK_MS, TIMERS, Scheduler, Task


class Recording(Scheduler):
    """A scheduler with ticks of 10 ms, just after its first tick at 1,010."""

    def __init__(self):
        super().__init__(10)
        self._ran = []
        for task in set(Task) - {Task.CHECK}:
            self.actions[task] = lambda task=task: self._ran.append(task)
        self.start(1_000)
        assert self.turn(1_010) == [task for task in Task if task is not Task.CHECK]

    def turn(self, now_ms):
        self._ran = []
        self.begin_turn(now_ms)
        self.run(Task)
        return self._ran


def test_no_task_runs_until_all_timers_are_checked() -> None:
    scheduler = Recording()

    assert scheduler.due_ms == 1_010 + CHECK_MS
    assert scheduler.turn(scheduler.due_ms - 1) == []
    assert scheduler.turn(scheduler.due_ms) == sorted(TIMERS - {Task.CHECK})
    assert scheduler.ticks == 1 + CHECK_MS // 10


def test_a_task_whose_place_has_passed_runs_at_once_in_another_turn() -> None:
    scheduler = Recording()
    scheduler.actions[Task.APPLY] = lambda: list(map(scheduler.wake, (Task.PEERS, Task.REPLICATE)))
    scheduler.wake(Task.APPLY)

    assert scheduler.turn(1_011) == [Task.PEERS]
    assert scheduler.due_ms == 0
    assert scheduler.turn(1_011) == [Task.REPLICATE]


@pytest.mark.parametrize("now_ms", [1_011, 1_020])
def test_a_retry_takes_the_next_turn_and_needs_none_before_the_tick(now_ms) -> None:
    scheduler = Recording()
    scheduler.retry(Task.TRANSFER)

    assert scheduler.due_ms == 1_020
    assert [scheduler.turn(now_ms), scheduler.turn(now_ms)] == [[Task.TRANSFER], []]


@pytest.mark.parametrize(
    ("task", "wanted_ms", "due_ms"),
    [
        (Task.ELECTION, 1_033, 1_033),
        (Task.CLOCK, 1_030, 1_030),
        (Task.CLOCK, 1_031, 1_040),
        (Task.CLOCK, 0, 1_020),
    ],
)
def test_a_deadline_replaces_the_former_and_is_a_tick_for_a_timer(task, wanted_ms, due_ms) -> None:
    scheduler = Recording()
    scheduler.wake_at(task, 1_012)
    scheduler.wake_at(task, wanted_ms)

    assert scheduler.due_ms == due_ms
    assert scheduler.turn(due_ms - 1) == []
    assert scheduler.turn(due_ms) == ([Task.TICK, task] if task in TIMERS else [task])


def test_a_tick_that_is_a_little_late_does_not_shift_the_others() -> None:
    scheduler, ticked = Recording(), []
    for now_ms in (1_023, 1_030, 1_039, 1_040):
        scheduler.wake_at_tick(Task.DISK)
        ticked.append(scheduler.turn(now_ms) == [Task.DISK, Task.TICK])
        assert not scheduler.is_late

    assert ticked == [True, True, False, True]


@pytest.mark.parametrize("planned", [1, 5])
def test_a_pause_counts_as_the_ticks_up_to_the_first_deadline(planned) -> None:
    scheduler = Recording()
    scheduler.wake_at(Task.TICK, 1_010 + 10 * planned)

    scheduler.turn(3_601_000)
    assert (scheduler.ticks, scheduler.is_late) == (1 + planned, True)
    scheduler.turn(3_601_000)
    assert (scheduler.ticks, scheduler.is_late) == (1 + planned, False)
