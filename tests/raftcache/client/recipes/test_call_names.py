"""``@cached`` gives different calls different keys."""

import contextlib
import datetime as dt
import enum
import functools
import logging
import secrets
import subprocess
import sys
import threading
import uuid
from collections import OrderedDict, namedtuple
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pytest

from raftcache.client import Client
from raftcache.client.recipes.caching import Caching, cached
from raftcache.client.recipes.call_keys import KEY_BYTES
from tests.support.paths import ROOT

from .cache_keys import CLIENT, anything, caching, key


class Colour(enum.IntEnum):
    RED = 1


class Struct(msgspec.Struct):
    x: Any


@dataclass
class Data:
    x: Any


@dataclass
class OtherData:
    x: Any


Named = namedtuple("Named", "x")  # noqa: PYI024 - as users write it


class Plain:
    """An object that has no comparable state."""

    def title(self) -> str:
        return "plain"


def two(a: int, b: int = 2) -> int:
    return a + b


NIGHT = dt.datetime(2026, 10, 25, 2, 30)  # noqa: DTZ001 - naive on purpose

DIFFERENT: list[Any] = [
    *(None, "None", True, 1, 1.0, "1", b"1", bytearray(b"1"), Decimal(1), Decimal("1.0"), "1.0"),
    *(False, 0, 0.0, -0.0, float("nan"), "nan", float("inf"), 2**70, 1j, Colour.RED),
    *([1, 2], (1, 2), {1, 2}, frozenset({1, 2}), [[1], 2], [1, [2]], [1, True], range(2), ...),
    *(
        {1: 2},
        {"1": 2},
        {1: 2.0},
        {"a": 1, "b": 2},
        {"b": 2, "a": 1},
        [("a", 1)],
        (),
        [],
        {},
        set(),
    ),
    *("a/b", "a','b", "é", "e\u0301", "\ud800", "!", "~", b"abc", "YWJj"),
    *(dt.date(2026, 1, 1), "2026-01-01", dt.datetime(2026, 1, 1), dt.timedelta(1), 86_400),  # noqa: DTZ001
    *(NIGHT, NIGHT.replace(fold=1), NIGHT.replace(tzinfo=dt.UTC)),
    *(
        NIGHT.replace(tzinfo=ZoneInfo("Europe/Berlin")),
        NIGHT.replace(tzinfo=ZoneInfo("Europe/Rome")),
    ),
    *(
        uuid.UUID(int=1),
        str(uuid.UUID(int=1)),
        Struct(1),
        Struct(True),
        Data(1),
        OtherData(1),
        Named(1),
    ),
    *(Data(Data(1)), Data([1]), (1,), Data, OtherData, "x" * KEY_BYTES, "x" * 5_000, "x" * 5_001),
]


def test_every_call_has_a_key_of_its_own():
    calls = [((one,), {}) for one in DIFFERENT]
    calls += [((), {"x": one}) for one in DIFFERENT]
    calls += [((), {}), ((1, 2), {}), ((1,), {"a": 2}), ((("a", 2),), {}), (((1,), 2), {})]
    calls += [((), {"a": 1, "b": 2}), ((), {"b": 2, "a": 1}), (({"x": 1},), {}), (("x=1",), {})]
    cache = caching(anything)

    keys = [cache.key_of(args, kwargs) for args, kwargs in calls]

    assert len({*keys}) == len(calls)
    assert max(map(len, keys)) < 1_000
    assert not [one for one in keys if one.endswith(b"!")], "such keys are claims"
    assert keys == [caching(anything).key_of(args, kwargs) for args, kwargs in calls]


def test_cache_key_ignores_set_and_keyword_order():
    words = [f"word-{number}" for number in range(50)]

    assert key(anything, {*words}) == key(anything, {*words[::-1]})
    assert key(two, a=1, b=2) == key(two, b=2, a=1)


@pytest.mark.slow
def test_keys_are_the_same_in_every_process():
    """The order of sets and the addresses of code objects differ between processes."""
    program = """
from tests.raftcache.client.recipes.cache_keys import anything, caching, key
print(key(anything, {"a", "b", "c", "d"}))
print(key(lambda x: x in {"a", "b", "c"} and [y for y in x], 1))
"""
    printed = {
        subprocess.run(
            [sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=True
        ).stdout
        for _ in range(2)
    }

    assert len(printed) == 1


@pytest.mark.parametrize(
    "value", [object(), Plain(), [Plain()], Data(Plain()), {1: print}, OrderedDict(a=1), lambda: 1]
)
def test_arguments_that_do_not_identify_a_call_are_refused(value):
    with pytest.raises(TypeError, match=r"arguments of .*anything do not identify .* pass key="):
        key(anything, value)
    with pytest.raises(TypeError, match="pass key="):
        key(anything, x=value)


def test_self_referencing_argument_is_refused():
    endless: list[Any] = []
    endless.append(endless)

    with pytest.raises(TypeError, match="pass key="):
        key(anything, endless)


def test_key_function_sets_the_cache_key():
    named = caching(Plain.title, key=lambda self, year: f"{type(self).__name__}/{year}")
    other = caching(anything, key=lambda name: name)

    assert b"/Plain/7#" in named.key_of((Plain(), 7), {})
    names = ["a", "a!", "~", "", "x" * 300, "x" * 301, "\ud800"]
    assert len({other.key_of((name,), {}) for name in names}) == len(names)


def make(value: Any) -> Callable[[int], Any]:
    def inner(x: int) -> Any:
        return value, x

    return inner


def adds(value: int) -> Callable[[int], int]:
    return lambda x, y=value: x + y


def test_functions_with_the_same_name_get_different_keys():
    def inner(x: int) -> int:
        return x

    plus, minus = lambda x: x + 1, lambda x: x - 1
    attributes = [lambda x: x.a, lambda x: x.b]
    functions = [
        inner,
        plus,
        minus,
        *attributes,
        two,
        anything,
        len,
        partial(two, 1),
        partial(two, 2),
    ]
    functions += [Plain.title, Plain().title, Plain().title, adds(1), adds(2)]
    functions += [{}.get, {}.get, "a".join, "b".join]
    around = [
        1,
        True,
        "1",
        [1],
        [1],
        {},
        Plain(),
        Plain,
        print,
        make(1),
        make(2),
        sys,
        CLIENT,
        (1, [2]),
    ]
    functions += map(make, around)

    assert len({key(function, 1) for function in functions}) == len(functions)


def test_changed_defaults_or_code_change_the_key():
    def define(text: str) -> Any:
        names: dict[str, Any] = {"__name__": "shop", "DATABASE": Plain()}
        exec(text, names)  # noqa: S102 - two versions of one module
        return names["price"]

    texts = [
        "def price(x, tax=1): return x * tax",
        "def price(x, tax=2): return x * tax",
        "def price(x, tax=2): return x + tax",
        "def price(x, *, tax=2): return x + tax",
        "def price(x, *, tax=2.0): return x + tax",
    ]

    assert len({key(define(text), 1) for text in texts}) == len(texts)
    moved = "\n\n" + texts[0]
    assert key(define(texts[0]), 1) == key(define(moved), 1)
    opaque = "def price(x, where=DATABASE): return x"
    assert key(define(opaque), 1) == key(define(opaque), 1)


def test_recreated_closure_gets_the_same_key():
    calls: list[int] = []
    count = 0

    def worker() -> bytes:
        with Client("tcp://127.0.0.1:1") as client:

            def slow(x: int) -> int:
                nonlocal count
                count += 1
                calls.append(x)
                return x if x < 2 else slow(x - 1) + len(repr(client))

            slow(1)
            options: Any = {"ttl": 60, "stale": 0, "wait": 30, "patience": 9, "key": None}
            return Caching(client, slow, **options).key_of((7,), {})

    assert worker() == worker()
    assert calls == [1, 1]


def test_mutually_referencing_functions_get_stable_keys():
    def module(number: int) -> Callable[..., Any]:
        log = logging.getLogger("shop")

        def logged(function: Callable[..., Any]) -> Callable[..., Any]:
            @functools.wraps(function)
            def call(*args: Any) -> Any:
                log.info(function)
                return function(*args)

            return call

        names = [f"f{index}" for index in range(25)]
        body = "".join(f"  def {name}(x): return {', '.join(names)}, n\n" for name in names)
        made: dict[str, Any] = {"__name__": "shop"}
        exec(f"def make(n):\n{body}  return f7", made)  # noqa: S102 - 25 functions by hand are long
        used = made["make"](number)
        kept = cached(CLIENT, ttl=1)(used)
        return logged(lambda x: (kept(x), used(x)))

    assert key(module(1), 1) == key(module(1), 1) != key(module(2), 1)


def test_reused_object_address_does_not_reuse_a_key():
    assert len({key(make(Plain()), 1) for _ in range(100)}) == 100
    assert len({key(make([number]), 1) for number in range(100)}) == 100


def test_threads_give_an_object_the_same_name(monkeypatch):
    """Otherwise each of them would compute and store a result of its own."""
    others = threading.Barrier(2)
    draw = secrets.token_hex

    def slow_draw(size: int) -> str:
        with contextlib.suppress(threading.BrokenBarrierError):
            others.wait(0.1)  # until the other thread has seen that there is no name, or can't
        return draw(size)

    monkeypatch.setattr("raftcache.client.recipes.call_names.secrets.token_hex", slow_draw)
    function = make([1])
    with ThreadPoolExecutor(2) as threads:
        found = [*threads.map(lambda _: key(function, 1), range(2))]

    assert found[0] == found[1]


def test_key_function_makes_the_key_independent_of_captured_objects():
    """Closures that capture a connection can then share their results between processes."""
    named = [caching(make(Plain()), key=str).key_of((1,), {}) for _ in range(2)]
    assert named[0] == named[1]
    assert named[0] != caching(make(1), key=str).key_of((1,), {})


@pytest.mark.slow
def test_scripts_are_told_apart_by_their_files(tmp_path):
    program = f"""
import sys
sys.path.insert(0, {str(ROOT)!r})
from tests.raftcache.client.recipes.cache_keys import key
def report(x): return x * RATE
print(key(report, 1))
"""
    printed = []
    for name in ("one.py", "two.py", "one.py"):
        (tmp_path / name).write_text(program)
        done = subprocess.run(
            [sys.executable, name], cwd=tmp_path, capture_output=True, text=True, check=True
        )
        printed.append(done.stdout)

    assert printed[0] == printed[2] != printed[1]
