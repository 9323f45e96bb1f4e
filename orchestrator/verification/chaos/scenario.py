"""A chaos scenario, the shipped scenarios, and the times of a scenario's steps."""

import difflib
import random
from pathlib import Path

import msgspec

from raftcache.common.text.program import PROGRAM_NAME
from raftcache.protocol.fault_rules import DiskRule, FaultRule

from ...errors import BadConfiguration, UsageError
from ...hosting.folder.paths import describe_non_file
from .collection_commands import TYPES_IN_MIX

SHIPPED = Path(__file__).resolve().parent / "scenarios"
SUFFIXES = (".yaml", ".yml")
PROCESS_FAULTS = ("kill", "stop", "pause", "damage")
"""Actions that end or suspend the processes of nodes."""
DAMAGED_FILES = ("log", "snapshot")
DAMAGE_KINDS = ("flip", "zero", "truncate", "delete")
LINK_FAULTS = ("partition", "isolate", "link")
"""Actions that cut or disturb the links between nodes."""
RULE_FAULTS = (*LINK_FAULTS, "disk")
"""Faults that running nodes apply themselves, and that ``heal`` ends."""
REVERSIBLE_FAULTS = (*PROCESS_FAULTS, *RULE_FAULTS)
"""Faults that are undone after the time in ``for``, or at the end of the run."""
FAULTS = (*REVERSIBLE_FAULTS, "restart")
REPAIRS = {"start": "down", "resume": "paused", "heal": "all"}
"""Actions that end faults, each with its default selector."""
ADMIN_ACTIONS = ("add", "remove", "transfer")
"""Changes of the members or of the leader. They are not undone."""
ACTIONS = (*PROCESS_FAULTS, "restart", *RULE_FAULTS, *REPAIRS, *ADMIN_ACTIONS, "run", "sleep")
CAPTION_ONLY = "say"
"""In the place of the action of a step that has only a caption."""
WITHOUT_EFFECT = (CAPTION_ONLY, "sleep")
MIX = {"get": 4, "set": 3, "cas": 1, "incr": 2, "delete": 0}
MIXED = ("ttl", "sliding", "bind", "expire", "delete_range", "txn", "fence")
"""Further operations and fields of ``set``, named as in the protocol. They use other keys."""
EDITS = ("append", "incr_float", "copy", "set_deadline", "group", "mark")
"""Operations that share another set of keys."""
OPERATIONS = (*MIX, *MIXED, *EDITS, *TYPES_IN_MIX)
NATIVE_ONLY = ("sliding", "bind", "delete_range", "fence", *EDITS)
"""What the load does not send through the Redis protocol."""
JOB_DATABASE = 15
"""The database of ``load.redis_jobs``."""
LOAD_PROCESSES = {"worker": "work_queue", "gateway": "redis_jobs"}
"""The selectors of processes other than nodes, each with the setting of the load that has them."""


class Load(msgspec.Struct, frozen=True, kw_only=True):
    """What the recording clients do while the steps are executed."""

    protocol: str = "native"
    """``redis``: through the Redis gateway."""
    clients: int = 6
    """0: there is no load."""
    rate: float | None = 200.0
    """Operations per second of all clients together; None: each as fast as it is answered."""
    mix: dict[str, int] = msgspec.field(default_factory=lambda: dict(MIX))
    """How often each operation is drawn, in proportion to the others."""
    keys: int = 20
    """The number of keys of each kind: registers, counters, and keys of the other operations."""
    value_bytes_min: int = 12
    value_bytes_max: int = 24
    timeout_ms: int = 2_000
    """The deadline of each operation."""
    near_cache_ms: int | None = None
    """The ``max_age`` of further clients with near caches. None: there are none."""
    work_queue_bytes: int | None = None
    """The size of the cache that producers fill with jobs. None: there is no work queue."""
    redis_jobs_bytes: int | None = None
    """The size of the cache that Redis clients fill with elements. None: there are none."""
    repeats_writes: bool = False
    """Whether clients repeat unanswered writes in a session, as real clients do."""
    prefix: str = ""
    """The prefix of all keys, in a cluster that has other data."""

    @property
    def mixed(self) -> bool:
        """Whether the load does more than reading, setting, counting and deleting single keys."""
        return any(self.mix.get(word) for word in (*MIXED, *EDITS))


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """An item of ``steps``: an action on nodes that is executed once or periodically."""

    line: int
    """Its line in the scenario's file."""
    action: str
    selector: str
    """The nodes; for ``add`` a name or a number of them; for ``run`` the command; for ``sleep``
    its time as it was written."""
    at_ms: int | None = None
    """The time of the first execution, counted from the start of the load. For a step that
    ``follows``, it is the earliest time, at which only the sleeps above it have taken any."""
    follows: bool = False
    """Whether the file gives it no time, so that it starts when the step above it has ended."""
    sequence: int = 0
    """The number that it shares with the steps that it follows or that follow it; 0: none."""
    sleep_ms: int = 0
    every_ms: int | None = None
    jitter_ms: int = 0
    """Each periodic execution is earlier or later by a random time up to this."""
    for_ms: int | None = None
    """The time after which the fault is undone; None: at the end of the run."""
    repeat: int | None = None
    """The maximum number of executions; None: until the end."""
    when_ready: bool = False
    """Whether the step is postponed until every node that should run has caught up."""
    direction: str = ""
    """The direction of an isolation: ``in`` or ``out``; empty: both."""
    rule: FaultRule | None = None
    """The fault of a ``link`` step. The rule names no peer yet."""
    one_way: bool = False
    """Whether a ``link`` step affects only messages from its first node to its second."""
    disk: DiskRule | None = None
    """The fault of a ``disk`` step."""
    file: str = ""
    """Which of :data:`DAMAGED_FILES` a ``damage`` step affects; empty: the seed chooses."""
    how: str = ""
    """Which of :data:`DAMAGE_KINDS` the step causes; empty: the seed chooses."""
    caption: str = ""

    @property
    def first_ms(self) -> int:
        """The time of the first execution, without jitter."""
        when = self.at_ms if self.at_ms is not None else self.every_ms
        assert when is not None, "a step has `at` or `every`"
        return when

    @property
    def is_endless(self) -> bool:
        """Whether it is repeated until the run ends."""
        return self.every_ms is not None and self.repeat is None


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """What a run must stay within, besides the guarantees. None: no limit."""

    max_unavailable_ms: int | None = None
    max_elections: int | None = None
    max_failed_requests: int | None = None
    max_skipped_steps: int | None = None

    def without_requests(self) -> "Limits":
        """Return the limits that do not depend on the requests of the load."""
        return msgspec.structs.replace(self, max_unavailable_ms=None, max_failed_requests=None)


class Scenario(msgspec.Struct, frozen=True, kw_only=True):
    """A validated scenario."""

    name: str
    about: str = ""
    seed: int | None = None
    """None: each run draws a seed and prints it."""
    duration_ms: int = 30_000
    is_open_ended: bool = False
    """Whether it ends after its last step. ``duration_ms`` is then only a limit."""
    nodes: int = 3
    min_nodes: int | None = None
    """The smallest cluster for a play, if the file names one."""
    shape: str = ""
    """The other settings of its cluster, as lines of a cluster.yaml."""
    load: Load = Load()
    steps: tuple[Step, ...] = ()
    expect: Limits = Limits()
    last_node: int = 0
    """The highest number that a node can get from the steps."""

    @property
    def seconds(self) -> float | None:
        """The duration, if it is known before the run."""
        return None if self.is_open_ended else self.duration_ms / 1_000


def is_on_load(action: str, selector: str) -> bool:
    """Return whether a step affects a process of the load instead of nodes."""
    return action in {"kill", "pause"} and selector in LOAD_PROCESSES


def find(text: str) -> Path:
    """Return the file that is meant: a path, or the name of a shipped scenario.

    Raises:
        UsageError: the argument is neither.
        BadConfiguration: the path does not exist.
    """
    path = Path(text)
    if path.suffix in SUFFIXES or len(path.parts) > 1:
        if not path.is_file():
            raise BadConfiguration(f"{text}: {describe_non_file(path)}")
        return path
    names = shipped()
    if text not in names:
        if path.is_dir():
            raise UsageError(f"{text}: {describe_non_file(path)}")
        near = difflib.get_close_matches(text[:40], names, n=1)
        guess = f"; did you mean {near[0]}?" if near else ""
        raise UsageError(
            f"no scenario is called '{text[:40]}'{guess}",
            hint=f"{PROGRAM_NAME} chaos list   lists the scenarios; for a file of your own, include"
            " .yaml",
        )
    return SHIPPED / f"{text}.yaml"


def shipped() -> list[str]:
    """Return the names of the scenarios that come with the program."""
    return sorted(path.stem for path in SHIPPED.glob("*.yaml"))


class ScheduledStep(msgspec.Struct, frozen=True):
    """One execution of a step."""

    at_ms: int
    """Counted from the start of the load."""
    step: Step
    is_optional: bool = False
    """Whether it repeats an endless step, so that a run that may end early does not wait for it."""


def plan(scenario: Scenario, seed: int) -> list[ScheduledStep]:
    """Return all executions in order; the same for the same scenario and seed."""
    rng = random.Random(f"{seed}: times")
    planned = [
        ScheduledStep(at_ms, step, is_optional=step.is_endless and number > 0)
        for step in scenario.steps
        for number, at_ms in enumerate(_times(step, scenario.duration_ms, rng))
    ]
    return sorted(planned, key=lambda planned_step: planned_step.at_ms)


def foreseen(scenario: Scenario, planned: list[ScheduledStep]) -> list[ScheduledStep]:
    """Return the executions that take place even if only sleeps and ``for`` take time."""
    if not scenario.is_open_ended:
        return planned
    certain = [due for due in planned if not due.is_optional]
    ends_ms = [due.at_ms + (due.step.for_ms or due.step.sleep_ms) for due in certain]
    last_ms = max(ends_ms, default=0)
    return [due for due in planned if due.at_ms <= last_ms]


def random_for_targets(seed: int) -> random.Random:
    """Return the random generator for selectors such as ``one-follower``."""
    return random.Random(f"{seed}: targets")


def _times(step: Step, duration_ms: int, rng: random.Random) -> list[int]:
    if step.every_ms is None:
        return [step.first_ms]
    times: list[int] = []
    nominal_ms = step.first_ms
    while nominal_ms < duration_ms and (step.repeat is None or len(times) < step.repeat):
        # The first time of a step with `at` is exact: that is what `at` says.
        exact = step.jitter_ms == 0 or (step.at_ms is not None and not times)
        drawn = 0 if exact else rng.randint(-step.jitter_ms, step.jitter_ms)
        times.append(min(max(0, nominal_ms + drawn), duration_ms - 1))
        nominal_ms += step.every_ms
    return times
