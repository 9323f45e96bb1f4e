"""Draws edits of records, marks and groups, which the model store checks."""

from collections.abc import Callable, Sequence
from random import Random

from ...generator import Fields, Request

_UNIX_TIMES_MS = (1, 2, 2**63 - 1)


def draw_edit(random: Random, keys: Sequence[str], other: Callable[[], Request]) -> Request:
    """Return a write to ``keys``; ``other`` draws those of other kinds."""
    number = random.random()
    if number < 0.3:
        return "group", _group(random, keys, other, depth=2)
    if number < 0.45:
        return "mark", {"key": random.choice(keys)}
    if number < 0.55:
        return "txn", {"then": [_step(_edit(random, keys)), _step(other())]}
    return _edit(random, keys)


def _edit(random: Random, keys: Sequence[str]) -> Request:
    """Numbers stay exact in any floating-point type, because no digit is ever appended."""
    op, required, optional = random.choice(
        (
            ("set", {"value": "7", "keep_ttl": True}, {}),
            ("incr", {"strict": True}, {}),
            ("incr_float", {"by": random.choice(("0.5", "-1.25", "#"))}, {}),
            (
                "append",
                {"value": random.choice(("", "#"))},
                {"offset": random.choice((0, 99, 2**40))},
            ),
            ("copy", {"target": random.choice(keys)}, {"move": True, "replace": False}),
            (
                "set_deadline",
                {"ttl_ms": random.choice((-1, 30, 200, 100_000))},
                {
                    "unix_ms": random.choice(_UNIX_TIMES_MS),
                    "if_ttl": random.random() < 0.5,
                    "only": random.choice(("later", "earlier")),
                },
            ),
        )
    )
    chosen = {name: value for name, value in optional.items() if random.random() < 0.4}
    return op, {"key": random.choice(keys), **required, **chosen}


def _group(random: Random, keys: Sequence[str], other: Callable[[], Request], depth: int) -> Fields:
    key = random.choice(keys)
    steps = [_edit(random, keys), other()]
    steps += random.sample([(op, {"key": key}) for op in ("get", "stat", "mark")], 2)
    if depth > 1:
        steps.append(("group", _group(random, keys, other, depth - 1)))
    random.shuffle(steps)
    field = random.choice(("mark", "deadline_ms", "mod_rev"))
    compare = {"key": key, "field": field, "cmp": random.choice(("=", ">")), "to": 0}
    return {"compare": [compare] * random.randrange(2), "do": [*map(_step, steps)]}


def _step(request: Request) -> Fields:
    return {"op": request[0], **request[1]}
