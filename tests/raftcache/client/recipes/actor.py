"""Runs the steps of a recipe one at a time against the real server."""

from collections.abc import Callable, Generator
from typing import Any

from raftcache.client.locks.lease_queue import LeaseLost
from raftcache.client.requests import wire_format
from raftcache.client.requests.records import Event
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.specs import RequestSpec
from raftcache.client.requests.steps import Changed, NeedSession, Pause, Step, Within
from raftcache.errors import Compacted, RequestError
from tests.support.fake_node import Fields, Request
from tests.support.memory_store import MemoryStore

FOR_EVER_MS = 1e15
SESSION_TTL_MS = 600_000


class Actor:
    """A client that performs a step only when the test says so."""

    def __init__(self, store: MemoryStore, steps: Callable[[], Generator[Step, Any, Any]]) -> None:
        self.store = store
        opened = store.ask("session_open", ttl_ms=SESSION_TTL_MS)
        self.session = Session(opened["session"], FOR_EVER_MS, 0)
        self.result: Any = None
        self.error: BaseException | None = None
        self.done = False
        self.steps_taken = 0
        self.paused: list[float] = []
        self.fails: Callable[[Request], RequestError | None] = lambda _request: None
        self._begin = steps
        self._steps = steps()
        self._next: Step | None = next(self._steps)

    def begin_again(self, steps: Callable[[], Generator[Step, Any, Any]]) -> "Actor":
        """Begin another recipe."""
        self.done, self._steps = False, steps()
        self._advance(lambda: next(self._steps))
        return self

    @property
    def may_go_on(self) -> bool:
        """Whether there is a step that can be taken now."""
        if self.done:
            return False
        return not isinstance(self._next, Changed) or self._event(self._next) is not None

    def _event(self, waits: Changed) -> Event[bytes] | None:
        """Return the first change that a step waits for."""
        for event in self.store.events:
            key = event["key"]
            if event["rev"] >= waits.from_rev and (
                key == waits.key or (waits.prefix is not None and key.startswith(waits.prefix))
            ):
                return Event(event["kind"], key, event["value"], event["rev"])
        return None

    def step(self) -> None:
        """Take one step."""
        step = self._next
        self.steps_taken += 1
        match step:
            case NeedSession():
                self._advance(lambda: self._steps.send(self.session))
            case RequestSpec():
                self._ask(step)
            case Within(spec=spec):
                self._ask(spec)
            case Pause(seconds=seconds):
                self.paused.append(seconds)
                self._advance(lambda: self._steps.send(None))
            case Changed(from_rev=from_rev) if from_rev < self.store.oldest:
                self._advance(lambda: self._steps.throw(Compacted("as told")))
            case Changed():
                self._advance(lambda: self._steps.send(self._event(step)))

    def run(self) -> Any:
        """Take all steps; return the result."""
        while self.may_go_on:
            self.step()
        if self.error is not None:
            raise self.error
        return self.result

    def _ask(self, spec: RequestSpec[Any]) -> None:
        request = {"op": spec.op, **self._numbered(spec)}
        error = self.fails(request)
        if error is None:
            reply = self.store.refuse(request) or self.store.ask(**request)
            reply = {"ok": True, "store_rev": self.store.rev, **reply}
            if reply["ok"]:
                self._advance(lambda: self._steps.send(spec.read(reply)))
                return
            error = wire_format.error_of(reply)
        failed = error
        self._advance(lambda: self._steps.throw(failed))

    def _numbered(self, spec: RequestSpec[Any]) -> Fields:
        """Return the fields of a request, with the session where the server needs it."""
        if not any(op.get("bind") for op in spec.fields.get("ops", [spec.fields])):
            return spec.fields
        return {**spec.fields, "session": self.session.id}

    def _advance(self, resume: Callable[[], Step]) -> None:
        try:
            self._next = resume()
        except StopIteration as stop:
            self.done, self.result = True, stop.value
        except RequestError as error:
            self.done, self.error = True, error
        except LeaseLost as error:
            self.done, self.error = True, error
