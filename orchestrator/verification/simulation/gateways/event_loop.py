"""An asyncio event loop in virtual time.

Callbacks, timers and tasks are those of asyncio, so they run in the same order as in a real
process. Only the waiting is replaced: each iteration of the loop is an action of the scheduler.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Coroutine
from random import Random
from types import SimpleNamespace
from typing import Any, Final, TypeVarTuple

from ..world.scheduler import Scheduler

ITERATION_US: Final = (1, 40)
"""How long an iteration takes. Input can arrive between any two iterations."""
CANCELLATIONS_MAX: Final = 1_000
"""How often a task is cancelled at the end of a run. It may begin to clean up each time."""
_Arguments = TypeVarTuple("_Arguments")


class _Task(asyncio.Task[Any]):
    """A task whose place in a set does not depend on its address."""

    def __init__(self, work: Any, *, number: int, **options: Any) -> None:
        self._number = number
        super().__init__(work, **options)

    def __hash__(self) -> int:
        return self._number


class SimulatedLoop(asyncio.BaseEventLoop):
    """The event loop of one process. An exception in one of its callbacks fails the run."""

    # These belong to the base class.
    _ready: deque[asyncio.Handle]
    _scheduled: list[asyncio.TimerHandle]
    _run_once: Callable[[], None]

    def __init__(self, scheduler: Scheduler, random: Random) -> None:
        super().__init__()
        self.is_alive = True
        self.is_paused = False
        self.sockets: list[Any] = []
        """The simulated sockets, by their file descriptors."""
        self.accept: Callable[[], asyncio.Protocol] | None = None
        """Returns the protocol of a new connection; None: the process does not listen."""
        self._scheduler = scheduler
        self._random = random
        self._selector = SimpleNamespace(select=lambda _timeout: None)
        self._readers: dict[int, Callable[[], object]] = {}
        self._input: list[Callable[[], object]] = []
        self._skips_input = False
        self._due_us = math.inf
        """The time of the next iteration."""
        self._tasks: list[_Task] = []
        """All tasks. Otherwise the garbage collector would end those of a dead process, and so run
        their ``finally`` blocks at any moment."""
        self._failure: BaseException | None = None
        self.set_debug(False)
        self.set_task_factory(self._new_task)

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a coroutine as a task. Its exception fails the run."""
        task = self.create_task(work)
        task.add_done_callback(lambda _: task.cancelled() or task.result())
        self._wake()
        return task

    def notify(self, callback: Callable[[], object]) -> None:
        """Run a callback when the process next looks at its sockets."""
        self._input.append(callback)
        self._wake()

    def signal(self, descriptor: int) -> None:
        """Make a file descriptor readable."""
        self.notify(lambda: descriptor in self._readers and self._readers[descriptor]())

    def resume(self) -> None:
        """Continue after a pause. If that began after a poll, the timers run before any input."""
        self.is_paused = False
        self._skips_input = self._random.random() < 0.5
        self._wake()

    def unretrieved_errors(self) -> list[BaseException | None]:
        """Return the exceptions that have ended a task, and that nobody has asked for."""
        return [task.exception() for task in self._tasks if task._log_traceback]  # noqa: SLF001

    def dispose(self) -> None:
        """End all tasks after the run, so that nothing is left for the garbage collector."""
        self.is_alive = False
        for _ in range(CANCELLATIONS_MAX):
            if not [task for task in self._tasks if task.cancel()]:
                break
            self._iterate()
        self.close()

    def _new_task(self, _loop: object, work: Any, **options: Any) -> _Task:
        self._tasks.append(_Task(work, number=len(self._tasks), loop=self, **options))
        return self._tasks[-1]

    def _wake(self, delay_us: int = 0) -> None:
        """Schedule an iteration, unless an earlier one is scheduled."""
        delay_us += self._random.randint(*ITERATION_US)
        if (due_us := self._scheduler.now_us + delay_us) < self._due_us:
            self._due_us = due_us
            self._scheduler.after(delay_us, self._turn)

    def _turn(self) -> None:
        if self._scheduler.now_us != self._due_us:
            return
        self._due_us = math.inf
        if self.is_paused or not self.is_alive:
            return
        self._iterate()
        if isinstance(self._failure, AssertionError):  # It says itself what was violated.
            raise self._failure
        if self._failure is not None:
            raise AssertionError(f"no callback raises: {self._failure!r}") from self._failure
        if self._ready or self._input:
            self._wake()
        elif self._scheduled:
            self._wake(max(0, math.ceil((self._scheduled[0].when() - self.time()) * 1e6)))

    def _iterate(self) -> None:
        outer = asyncio.events._get_running_loop()  # noqa: SLF001 - meant for event loops
        asyncio.events._set_running_loop(self)  # noqa: SLF001
        try:
            self._run_once()
        finally:
            asyncio.events._set_running_loop(outer)  # noqa: SLF001

    # The interface of an event loop

    def _process_events(self, _events: None) -> None:
        if self.is_alive and not self._skips_input:
            for callback in self._input:
                self.call_soon(callback)
            self._input.clear()
        self._skips_input = False

    def _write_to_self(self) -> None:
        self._wake()

    def time(self) -> float:
        """Return the virtual time in seconds."""
        return monotonic_seconds(self._scheduler)

    def add_reader(
        self, fd: Any, callback: Callable[[*_Arguments], Any], *args: *_Arguments
    ) -> None:
        """Call a function whenever a descriptor is signalled."""
        self._readers[fd] = lambda: callback(*args)

    def remove_reader(self, fd: Any) -> bool:
        """Stop calling the function of a descriptor."""
        return self._readers.pop(fd, None) is not None

    async def create_server(self, protocol_factory: Any, *_: Any, **_options: Any) -> Any:
        """Accept connections until the result is closed."""
        self.accept = protocol_factory
        return SimpleNamespace(close=lambda: setattr(self, "accept", None))

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Keep the exception of a callback. Other reports depend on the garbage collector."""
        if "handle" in context:
            self._failure = self._failure or context["exception"]


def monotonic_seconds(scheduler: Scheduler) -> float:
    """Return the monotonic clock of gateways. Like a real clock, it does not begin at 0."""
    return 1_000 + scheduler.now_us / 1e6
