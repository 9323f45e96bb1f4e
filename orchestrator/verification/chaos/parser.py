"""Reads scenario files, and reports problems with their lines and the allowed values.

The grammar is the tables at the bottom.
"""

import re
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from raftcache.monitoring.health.links import cuts_between
from raftcache.protocol.fault_rules import BANDWIDTH_MAX, DiskRule, FaultRule, kind_named
from raftcache.settings import MIB

from ...admin.links import parse_groups
from ...admin.selectors import Candidates, resolve
from ...display import shorten
from ...errors import OrchestratorError, UsageError
from ...hosting.config.cluster_file import checked_spec
from ...hosting.config.free_text import advise_quotes
from ...hosting.config.spec import NODES_MAX, Spec
from ...hosting.config.table import TREE
from ...hosting.config.validation import (
    Check,
    Entry,
    SpecReader,
    boolean,
    choice,
    configuration_error,
    integer,
    parse_file,
    printable_text,
    quantity,
    read_file,
)
from ...hosting.config.yaml_tree import (
    Mapping,
    Mark,
    Node,
    Problem,
    Scalar,
    Sequence,
    to_flow_style,
)
from ...hosting.lifecycle.link_control import plan_link
from ...units import format_size, parse_duration_ms, parse_size_bytes
from .collection_commands import TYPES_IN_MIX
from .scenario import (
    ACTIONS,
    CAPTION_ONLY,
    DAMAGE_KINDS,
    DAMAGED_FILES,
    JOB_DATABASE,
    LINK_FAULTS,
    LOAD_PROCESSES,
    MIX,
    NATIVE_ONLY,
    OPERATIONS,
    REPAIRS,
    REVERSIBLE_FAULTS,
    Limits,
    Load,
    Scenario,
    Step,
    is_on_load,
)

EFFECTS = ("drop", "delay", "jitter", "duplicate", "reorder", "bandwidth")
"""The settings of a `link` that describe its fault."""
_EFFECTS_OF = {"link": EFFECTS, "disk": ("delay", "full")}
FIRINGS_MAX = 1_000
"""The limit for all steps together. More executions suggest a mistake in `every`."""
STEPS_MAX = 100
DURATION_MS_MAX = 3_600_000
NAME_CHARACTERS_MAX = 80
CAPTION_CHARACTERS_MAX = 200
ABOUT_CHARACTERS_MAX = 500


def read_scenario(
    path: Path, *, nodes: int | None = None, members: Collection[str] = ()
) -> Scenario:
    """Read and check a scenario; ``nodes`` overrules what it says of its cluster's size.

    ``members`` are the nodes of a running cluster. They apply if the file allows their number.

    Raises:
        BadConfiguration: the message lists the first problems: ``file:line:column: what``.
    """
    return parse_scenario(read_file(path), path.name, nodes=nodes, members=members)


def parse_scenario(
    data: bytes,
    name: str = "scenario.yaml",
    *,
    nodes: int | None = None,
    members: Collection[str] = (),
) -> Scenario:
    """Check the bytes of a scenario; ``name`` is how messages call it."""
    tree = parse_file(data, name, free_text=("about", "say"))
    if not isinstance(tree, Mapping):
        what = "expected settings, such as `duration: 30s` and `steps:`"
        raise configuration_error(name, [Problem(Mark() if tree is None else tree.mark, what)])
    reading = _Reading(tree, nodes, members)
    if reading.problems:
        raise configuration_error(name, reading.problems)
    fallback = re.sub(r"[^\w-]", "-", Path(name).stem)[:32].strip("-") or "scenario"
    return reading.scenario(fallback)


class _Reading(SpecReader):
    """Converts the YAML tree of a file to a scenario, and collects its problems."""

    def __init__(self, tree: Mapping, nodes: int | None, members: Collection[str]) -> None:
        super().__init__()
        parts = {name: tree.items.get(name) for name in ("cluster", "steps")}
        plain = {name: item for name, item in tree.items.items() if name not in parts}
        self.mapping(Mapping(tree.mark, plain), "", _TOP)
        self._stated_nodes = 0
        self.spec, self.shape = self._read_cluster(parts["cluster"])
        self.nodes = nodes or self._size_for(members)
        self._check_load()
        _, steps = parts["steps"] or (None, None)
        is_sequence = isinstance(steps, Sequence) and any(map(_follows, steps.items))
        if is_sequence and "duration" not in plain:
            self.values |= {"duration_ms": DURATION_MS_MAX, "is_open_ended": True}
        self.duration_ms: int = self.values.get("duration_ms", Scenario(name="").duration_ms)
        self._selectors: list[tuple[Mark, Step]] = []
        self.steps = self._read_steps(tree.mark, parts["steps"])
        self.last_node = _last_node(self.nodes, self.steps, self.duration_ms)
        numbered = [f"n{k}" for k in range(1, self.last_node + 1)]
        self._is_played = bool(members)
        self._check_selectors(list(members) if len(members) == self.last_node else numbered)

    def scenario(self, fallback: str) -> Scenario:
        """Return the scenario, if there was no problem."""
        values = dict(self.values)
        given = {word: values.pop(f"mix_{word}", 0) for word in OPERATIONS}
        mix = {word: count for word, count in given.items() if count or word in MIX}
        load = {name: values.pop(name) for name in Load.__struct_fields__ if name in values}
        if any(mix.values()):
            load["mix"] = mix
        limits = Limits(**{name: values.pop(name, None) for name in Limits.__struct_fields__})
        return Scenario(
            name=values.pop("name", fallback),
            nodes=self.nodes,
            shape=self.shape,
            load=Load(**load, repeats_writes=limits.max_failed_requests is not None),
            expect=limits,
            last_node=self.last_node,
            steps=tuple(self.steps),
            **values,
        )

    def _size_for(self, members: Collection[str]) -> int:
        """Return the number of the members if the file allows it, or else the size of a run."""
        least: int = self.values.get("min_nodes", 1)
        if 0 < self._stated_nodes < least:
            what = f"min_nodes: must not exceed cluster.nodes ({self._stated_nodes})"
            self.problem(self.marks["min_nodes"], what)
        if self._stated_nodes and "min_nodes" not in self.values:
            return self._stated_nodes
        if len(members) >= least:
            return len(members)
        return self._stated_nodes or max(least, self.spec.nodes)

    def _read_cluster(self, part: tuple[Mark, Node] | None) -> tuple[Spec, str]:
        node = None if part is None else part[1]
        if node is None or (isinstance(node, Scalar) and not node.text):
            return Spec(), ""
        walk = SpecReader()
        walk.section(node, "cluster", _CLUSTER)
        spec = checked_spec(walk)
        self._stated_nodes = spec.nodes if "nodes" in walk.values else 0
        if walk.problems or not isinstance(node, Mapping):
            self.problems += walk.problems
            return spec, ""
        rest = {name: value for name, (_, value) in node.items.items() if name != "nodes"}
        return spec, "".join(f"{name}: {to_flow_style(value)}\n" for name, value in rest.items())

    def _check_load(self) -> None:
        values = self.values
        marks = self.marks
        given = {word: values[f"mix_{word}"] for word in OPERATIONS if f"mix_{word}" in values}
        if given and not any(count for word, count in given.items() if word != "get"):
            mark = marks[f"mix_{next(iter(given))}"]
            self.problem(mark, "load.mix: must include a write, such as `set: 1`")
        if values.get("protocol") == "redis":
            self.shape += "gateway: {redis: auto}\n"
            for word in filter(given.get, NATIVE_ONLY):
                what = f"load.mix.{word}: is only sent with `protocol: native`"
                self.problem(marks[f"mix_{word}"], what)
        else:
            for word in filter(given.get, TYPES_IN_MIX):
                what = f"load.mix.{word}: is only sent with `protocol: redis`"
                self.problem(marks[f"mix_{word}"], what)
        if size := values.get("redis_jobs_bytes"):
            self.shape += f"cache: {{max_bytes: {size}B, never_evict: [{JOB_DATABASE}]}}\n"
            if "work_queue_bytes" in values:
                what = "load.redis_jobs: `work_queue` also fills the cache; use only one of them"
                self.problem(marks["redis_jobs_bytes"], what)
        elif size := values.get("work_queue_bytes"):
            self.shape += f"cache: {{max_bytes: {size}B}}\n"
        largest = values.get("value_bytes_max", 0)
        if largest > self.spec.value_bytes:
            limit = format_size(self.spec.value_bytes)
            self.problem(
                marks["value_bytes_max"], f"load.value: must not exceed the nodes' limit of {limit}"
            )

    def _read_steps(self, top: Mark, part: tuple[Mark, Node] | None) -> list[Step]:
        if part is None:
            self.problem(top, "`steps:` is missing: a list such as `- {at: 2s, kill: leader}`")
            return []
        mark, node = part
        if not isinstance(node, Sequence):
            self.problem(
                mark if isinstance(node, Scalar) and not node.text else node.mark,
                "steps: expected a list, each item such as `- {at: 2s, kill: leader, for: 3s}`",
            )
            return []
        if len(node.items) > STEPS_MAX:
            self.problem(node.items[STEPS_MAX].mark, f"steps: more than {STEPS_MAX}")
            return []
        steps: list[Step] = []
        for above, item in zip([None, *node.items], node.items, strict=False):
            if (step := self._read_step(item)) is None:
                continue
            if step.follows and isinstance(above, Mapping) and "every" in above.items:
                what = "this step can't follow a step with `every`; add `at: 2s`, or move it up"
                self.problem(item.mark, what)
            else:
                self._append(steps, step, item.mark)
        counts = self._count_firings(steps)
        if (firings := sum(counts)) > FIRINGS_MAX:
            count = max(counts)
            worst = steps[counts.index(count)]
            self.problem(
                Mark(worst.line, 1),
                f"steps: they would run {firings:,} times, this step {count:,} times; "
                f"at most {FIRINGS_MAX:,} in all",
            )
        return steps

    def _count_firings(self, steps: list[Step]) -> list[int]:
        """Return how often each step runs; without a duration, how often it runs at least."""
        end_ms = self.duration_ms
        if "is_open_ended" in self.values:
            end_ms = 1 + max((step.first_ms + step.sleep_ms for step in steps), default=0)
        return [_firings(step, end_ms if step.is_endless else self.duration_ms) for step in steps]

    def _append(self, steps: list[Step], step: Step, mark: Mark) -> None:
        """Add a step. One that follows gets its earliest time, and the sequence of the last."""
        if step.follows and steps:
            above = steps[-1] = replace(steps[-1], sequence=steps[-1].sequence or len(steps))
            step = replace(step, at_ms=above.first_ms + above.sleep_ms, sequence=above.sequence)
        elif step.follows or step.sleep_ms:
            step = replace(step, at_ms=step.at_ms or 0, sequence=len(steps) + 1)
        if step.sleep_ms and step.first_ms < self.duration_ms <= step.first_ms + step.sleep_ms:
            what = f"sleep: does not end before the run does, after {self.duration_ms / 1000:g} s"
            cure = "" if self.duration_ms == DURATION_MS_MAX else ", or leave out `duration`"
            self.problem(mark, f"{what}; shorten it{cure}")
        steps.append(step)

    def _read_step(self, item: Node) -> Step | None:
        if not isinstance(item, Mapping):
            what = "a step has settings, such as `- {at: 2s, kill: leader}`"
            self.problem(item.mark, what)
            return None
        walk = SpecReader()
        walk.mapping(item, "", _STEP)
        problems = [*walk.problems, *_step_problems(walk, item, self.duration_ms)]
        self.problems += [_with_advice(problem, item) for problem in problems]
        actions = _actions_of(item)
        if len(actions) != 1:
            return None
        action = actions[0]
        selector = walk.values.pop(action, "")
        rule = _take_rule(walk.values)
        disk = DiskRule(delay_ms=rule.delay_ms, full=walk.values.pop("full", False))
        step = Step(
            line=item.mark.line,
            action=action,
            selector=selector,
            follows=_follows(item),
            rule=rule if action == "link" else None,
            disk=disk if action == "disk" else None,
            **walk.values,
        )
        if selector:
            self._selectors.append((walk.marks[action], step))
        return None if walk.problems else step

    def _check_selectors(self, names: list[str]) -> None:
        """Check the selectors against all nodes that can exist, including nodes that steps add."""
        for mark, step in self._selectors:
            if is_on_load(step.action, step.selector):
                setting = LOAD_PROCESSES[step.selector]
                # A play refuses the step in any case, so the setting would not help.
                if f"{setting}_bytes" not in self.values and not self._is_played:
                    what = f"there is no {step.selector}; set `load.{setting}`"
                    self.problem(mark, f"{step.action}: {what}")
            elif step.action in {"damage", "disk"} and self.spec.durability == "memory":
                self.problem(mark, f"{step.action}: nodes have no files with `durability: memory`")
            elif problem := _selector_problem(step, names):
                self.problem(mark, f"{step.action}: {problem}")


def _with_advice(problem: Problem, item: Mapping) -> Problem:
    """Advise quotes if the problem of a step may be in the rest of an unquoted caption."""
    _, caption = item.items.get("say", (None, None))
    if not isinstance(caption, Scalar) or caption.quoted:
        return problem
    if problem.mark.line != caption.mark.line or problem.mark <= caption.mark:
        return problem
    advice = f"if it belongs to the caption, {advise_quotes('say')}"
    return Problem(problem.mark, f"{problem.message}; {advice}")


def _follows(item: Node) -> bool:
    return isinstance(item, Mapping) and item.items.keys().isdisjoint({"at", "every"})


def _actions_of(item: Mapping) -> list[str]:
    """Return the actions that a step names. A caption counts only if there is no other."""
    actions = [word for word in ACTIONS if word in item.items]
    return [CAPTION_ONLY] if not actions and "say" in item.items else actions


def _misplaced_settings(action: str, marks: dict[str, Mark]) -> Iterator[Problem]:
    """Yield a problem for each setting that belongs to another action."""
    for name, (_, (field,)) in _ACTION_SETTINGS.items():
        owners = _OWNERS.get(name, ("link",))
        if field in marks and action not in owners:
            what = f"{name}: is only allowed with `{'` or `'.join(owners)}`, not with {action}"
            yield Problem(marks[field], what)


def _take_rule(values: dict[str, Any]) -> FaultRule:
    """Remove the values about a link, and return them as a rule."""
    given = {field: values.pop(field) for field in (*EFFECTS, "types") if field in values}
    for field in ("delay", "jitter"):
        if field in given:
            given[f"{field}_ms"] = float(given.pop(field))
    return FaultRule(peer="", direction="out", **given)


def ends_of(selector: str) -> tuple[str, str]:
    """Return the two ends of a link, as they are named.

    Raises:
        UsageError: there are not two.
    """
    ends = selector.split()
    if len(ends) != 2:
        raise UsageError("expected two ends, as in `link: leader followers`")
    return ends[0], ends[1]


def _last_node(nodes: int, steps: list[Step], duration_ms: int) -> int:
    additions = [step for step in steps if step.action == "add"]
    named = [int(step.selector[1:]) for step in additions if not step.selector.isdigit()]
    counts = [
        _firings(step, duration_ms) * (int(step.selector) if step.selector.isdigit() else 1)
        for step in additions
    ]
    return min(NODES_MAX, max([nodes + sum(counts), *named]))


def _selector_problem(step: Step, names: list[str]) -> str:
    """Return what is wrong with the selector of a step, if all nodes run; empty: nothing."""
    action = step.action
    selector = step.selector
    all_nodes = Candidates(names, names, [] if action in LINK_FAULTS else names, names[0], names[0])
    try:
        if action == "partition":
            if not cuts_between(parse_groups([selector], all_nodes)):
                return "these groups have the same nodes, so nothing would be cut"
        elif step.rule is not None:
            plan_link(all_nodes, ends_of(selector), step.rule)
        elif action not in {"add", "run", "sleep"}:
            resolve([selector], all_nodes)
            if action == "isolate" and len(names) == 1:
                return "a cluster of one node has no links"
    except OrchestratorError as error:
        return error.message + (f"; {' '.join(error.hint.split())}" if error.hint else "")
    return ""


def _step_problems(walk: SpecReader, item: Mapping, duration_ms: int) -> Iterator[Problem]:
    """Yield the problems in the combination of a step's values."""
    values = walk.values
    marks = walk.marks
    actions = _actions_of(item)
    if not actions and not walk.problems:
        yield Problem(item.mark, f"this step has no action; add one of {', '.join(ACTIONS)}, say")
    if len(actions) > 1:
        mark = item.items[actions[1]][0]
        yield Problem(mark, f"{' and '.join(actions)} in one step; use one step for each action")
    if "sleep" in values and "every_ms" in values:
        yield Problem(marks["every_ms"], "every: no step can follow this sleep; remove the step")
    if actions and actions[0] in {*values, CAPTION_ONLY}:
        yield from _misplaced_settings(actions[0], marks)
        effects = _EFFECTS_OF.get(actions[0])
        if effects and not any(map(values.get, effects)) and not walk.problems:
            what = f"{actions[0]}: no fault given; add one of {', '.join(effects)}"
            yield Problem(marks[actions[0]], what)
    if actions and actions[0] not in REVERSIBLE_FAULTS and "for_ms" in values:
        allowed = ", ".join(REVERSIBLE_FAULTS)
        what = f"for: {actions[0]} can't be undone; `for` is allowed with {allowed}"
        yield Problem(marks["for_ms"], what)
    if "repeat" in values and "every" not in item.items:
        yield Problem(marks["repeat"], "repeat: needs an interval, such as `every: 5s`")
    for name in ("at_ms", "every_ms"):
        if values.get(name, 0) >= duration_ms and not (name == "every_ms" and "at_ms" in values):
            what = f"{name[:-3]}: is never reached: the run ends after {duration_ms / 1000:g} s"
            yield Problem(marks[name], f"{what}; shorten it, or raise `duration`")


def _firings(step: Step, duration_ms: int) -> int:
    if step.every_ms is None:
        return 1
    count = max(0, duration_ms - 1 - step.first_ms) // step.every_ms + 1
    return count if step.repeat is None else min(count, step.repeat)


_PERIOD = quantity("100ms", "1h")


def _every(value: Scalar) -> tuple[int, int]:
    period, sign, jitter = value.text.partition("+-")
    every_ms: int = _PERIOD(Scalar(value.mark, period, value.quoted))
    if not sign:
        return every_ms, 0
    jitter_ms = parse_duration_ms(jitter)
    if jitter_ms >= every_ms:
        raise ValueError(f"{value.text.strip()} must have less jitter (after +-) than its interval")
    return every_ms, jitter_ms


def _rate(value: Scalar) -> float | None:
    if value.text == "max":
        return None
    found = re.fullmatch(r"([0-9]{1,6}(?:\.[0-9]{1,3})?) ?/ ?s", value.text, re.ASCII)
    if found is None:
        number = re.fullmatch(r"[0-9.]+", value.text, re.ASCII)
        if number:
            raise ValueError(f"{value.text} has no unit; write {value.text}/s")
        raise ValueError(f"'{shorten(value.text)}' is not allowed; use a rate as 200/s, or max")
    if not 0.1 <= float(found[1]) <= 100_000:
        raise ValueError(f"{value.text} is not allowed; use 0.1/s to 100000/s, or max")
    return float(found[1])


def _sizes(value: Scalar) -> tuple[int, int]:
    low_text, dash, high_text = value.text.partition("-")
    low = parse_size_bytes(low_text)
    high = parse_size_bytes(high_text) if dash else low
    if low > high:
        raise ValueError(f"{value.text} must begin with the smaller size, as in 16B-4KiB")
    if not 1 <= low <= high <= MIB:
        raise ValueError(f"{value.text} is not allowed; use 1B to 1MiB, or a range as 16B-4KiB")
    return low, high


def _sleep(value: Scalar) -> tuple[str, int]:
    return value.text.strip(), quantity("1ms", "1h")(value)


def _when(value: Scalar) -> bool:
    return bool(choice("ready")(value))


def _selector(action: str) -> Any:
    def check(value: Scalar) -> str:
        text = value.text.strip()
        if text.lower() in {"", "true", "yes"} and action in _DEFAULT_SELECTORS:
            return _DEFAULT_SELECTORS[action]
        if action == "add":
            return _new_nodes(text)
        if action == "run" and (not text or "\0" in text):
            raise ValueError("expected a command for the shell, such as `run: ./check.sh`")
        if not text:
            raise ValueError(
                "no nodes given; use a name, or leader, followers, one, minority, all ..."
            )
        return text

    return check


def _new_nodes(text: str) -> str:
    found = re.fullmatch(r"n?([1-9][0-9]?)", text)
    if found is None or int(found[1]) > NODES_MAX:
        raise ValueError(
            f"'{shorten(text)}' is not allowed; use a number of nodes, or a name up to n{NODES_MAX}"
        )
    return text


def _chance(value: Scalar) -> float:
    found = re.fullmatch(r"([0-9]{1,3}(?:\.[0-9]{1,9})?) ?(%?)", value.text.strip(), re.ASCII)
    chance = float(found[1]) / (100 if found[2] else 1) if found else 2.0
    if chance > 1:
        raise ValueError(f"'{shorten(value.text)}' is not allowed; use 0 to 1, or 10%")
    return chance


def _kinds(value: Scalar) -> tuple[str, ...]:
    return tuple(kind_named(part) for part in value.text.split(","))


_DEFAULT_SELECTORS = {**REPAIRS, "add": "1", "transfer": "followers"}

_LATE = quantity("0ms", "1m")

_ACTION_SETTINGS: dict[str, tuple[Check, tuple[str]]] = {
    "direction": (choice("in", "out"), ("direction",)),
    "drop": (_chance, ("drop",)),
    "delay": (_LATE, ("delay",)),
    "jitter": (_LATE, ("jitter",)),
    "duplicate": (_chance, ("duplicate",)),
    "reorder": (_chance, ("reorder",)),
    "bandwidth": (
        quantity("1B", f"{BANDWIDTH_MAX}B", "use 1B to 900GiB (per second)"),
        ("bandwidth",),
    ),
    "type": (_kinds, ("types",)),
    "one_way": (boolean, ("one_way",)),
    "file": (choice(*DAMAGED_FILES), ("file",)),
    "how": (choice(*DAMAGE_KINDS), ("how",)),
    "full": (boolean, ("full",)),
}

_OWNERS = {
    "direction": ("isolate",),
    "delay": ("link", "disk"),
    "file": ("damage",),
    "how": ("damage",),
    "full": ("disk",),
}
"""The actions that take each setting. All other settings belong to `link`."""

_CLUSTER = {name: TREE[name] for name in ("nodes", "raft", "storage")}
"""What a scenario may set for its cluster."""

_TOP: dict[str, Entry] = {
    "name": (printable_text(1, NAME_CHARACTERS_MAX), ("name",)),
    "about": (printable_text(0, ABOUT_CHARACTERS_MAX), ("about",)),
    "seed": (integer(0, 2**32 - 1), ("seed",)),
    "duration": (quantity("1s", "1h"), ("duration_ms",)),
    "cluster": {},
    "load": {
        "protocol": (choice("native", "redis"), ("protocol",)),
        "clients": (integer(1, 100), ("clients",)),
        "rate": (_rate, ("rate",)),
        "mix": {word: (integer(0, 1_000), (f"mix_{word}",)) for word in OPERATIONS},
        "keys": (integer(1, 10_000), ("keys",)),
        "value": (_sizes, ("value_bytes_min", "value_bytes_max")),
        "timeout": (quantity("50ms", "1m"), ("timeout_ms",)),
        "near_cache": (quantity("10ms", "1m"), ("near_cache_ms",)),
        "work_queue": (quantity("1MiB", "32MiB"), ("work_queue_bytes",)),
        "redis_jobs": (quantity("1MiB", "32MiB"), ("redis_jobs_bytes",)),
    },
    "steps": {},
    "min_nodes": (integer(1, NODES_MAX), ("min_nodes",)),
    "expect": {
        "max_unavailable": (quantity("1ms", "1h"), ("max_unavailable_ms",)),
        "max_elections": (integer(0, 1_000_000), ("max_elections",)),
        "max_failed_requests": (integer(0, 1_000_000), ("max_failed_requests",)),
        "max_skipped_steps": (integer(0, 1_000_000), ("max_skipped_steps",)),
    },
}

_STEP: dict[str, Entry] = {
    "at": (quantity("0s", "1h"), ("at_ms",)),
    "every": (_every, ("every_ms", "jitter_ms")),
    "for": (quantity("1ms", "1h"), ("for_ms",)),
    "repeat": (integer(1, FIRINGS_MAX), ("repeat",)),
    **{action: (_selector(action), (action,)) for action in ACTIONS},
    "sleep": (_sleep, ("sleep", "sleep_ms")),
    **_ACTION_SETTINGS,
    "when": (_when, ("when_ready",)),
    "say": (printable_text(1, CAPTION_CHARACTERS_MAX), ("caption",)),
}
