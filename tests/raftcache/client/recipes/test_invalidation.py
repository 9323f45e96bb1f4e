"""Which calls of a cached function share a result, and which results ``invalidate`` deletes."""

import functools
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pydantic
import pytest

from raftcache.client import Client
from raftcache.client.recipes import cached, caching, call_names
from raftcache.client.requests import specs
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .cache_keys import anything, key


@pytest.fixture
def cache():
    with MemoryNode() as node, Client(node.endpoint, timeout=BOUND_S) as made:
        yield made


@pytest.fixture
def define(cache):
    """Return a function that defines a version of ``shop.price``. Each result is a new number."""
    count = itertools.count()

    def version(parameters, body="next(count)", decorator=lambda same: same, **options):
        names = {"__name__": "shop", "count": count}
        exec(f"def price({parameters}): return {body}", names)  # noqa: S102 - versions of a module
        return cached(cache, ttl=600, patience=BOUND_S, **options)(decorator(names["price"]))

    return version


def call(function, arguments):
    return eval(f"function({arguments})", {"function": function})  # noqa: S307 - the test's text


def logged(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def with_connection(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function("connection", *args, **kwargs)

    return wrapper


def with_user(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        kwargs.setdefault("user", "ada")
        return function(*args, **kwargs)

    return wrapper


CALLS = {
    "a, b=2, c=3": [
        ["1", "a=1", "1, 2", "1, 2, 3", "c=3, a=1", "1, b=2"],
        ["1, 2, 4", "1, c=4", "c=4, b=2, a=1"],
        ["1, 4", "1, 4, 3", "b=4, a=1"],
        ["1, 2.0"],
        ["True"],
    ],
    "a=1, b=2, /, *, c=3, d=4": [["", "1", "1, 2, c=3"], ["1, 5"], ["5"], ["c=1, d=2", "d=2, c=1"]],
    "a=1, *rest, b=[], **more": [["", "1", "a=1, b=[]"], ["1, 1"], ["x=1", "1, x=1"], ["b=()"]],
    "a=object(), b=None": [["", "b=None"], ["None"], ["[[1]] * 2", "[[1], [1]]"]],
}
"""For each signature, groups of argument lists. The calls in a group share a cached result."""


@pytest.mark.slow
@pytest.mark.parametrize("decorator", [lambda same: same, logged])
@pytest.mark.parametrize("parameters", CALLS)
def test_calls_are_the_same_if_they_bind_the_same_values(define, parameters, decorator):
    price, groups = define(parameters, decorator=decorator), CALLS[parameters]

    def results():
        return [{call(price, arguments) for arguments in group} for group in groups]

    assert results() == [{number} for number in range(len(groups))]
    for index, group in enumerate(groups):
        for arguments in group:
            before = results()
            call(price.invalidate, arguments)
            changed = [old != new for old, new in zip(before, results(), strict=True)]
            assert changed == [other is group for other in groups], (index, arguments)


@pytest.mark.parametrize(
    ("parameters", "decorator", "first", "second"),
    [
        ("a", logged, "{'x': 1, 'y': 2}", "{'y': 2, 'x': 1}"),
        ("**more", logged, "x=1, y=2", "y=2, x=1"),
        ("connection, a=1, b=2", with_connection, "5", "5, 1"),
        ("a, user=None", with_user, "1", "1, user=None"),
    ],
)
def test_calls_that_a_function_can_tell_apart_share_only_their_invalidation(
    define, parameters, decorator, first, second
):
    price = define(parameters, decorator=decorator)
    assert [call(price, arguments) for arguments in (first, second, first)] == [0, 1, 0]

    call(price.invalidate, first)

    assert [call(price, arguments) for arguments in (first, second)] == [2, 3]


def test_models_with_other_explicit_fields_share_only_their_invalidation(define):
    class Change(pydantic.BaseModel):
        stock: int = 0

    price = define("change", "[next(count), change.model_dump(exclude_unset=True)]")
    assert [price(Change()), price(Change(stock=0))] == [[0, {}], [1, {"stock": 0}]]

    price.invalidate(Change())

    assert price(Change(stock=0)) == [2, {"stock": 0}]


def test_argument_that_is_a_changed_default_is_another_call(define):
    price = define("rates={}")
    [rates] = price.__wrapped__.__defaults__
    assert price(rates) == 0

    rates["tea"] = 1

    assert price(rates) == 1


def test_methods_bind_their_arguments_too():
    class Shop:
        @logged
        def price(self, item, tax=1): ...

    method = Shop().price

    assert key(method, 1) == key(method, item=1, tax=1) != key(method, 1, 2)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("def f(a): return a", "def f(*a): return a"),
        ("def f(*, a=1, b=1): return a", "def f(*, b=1, a=1): return b"),
        ("def f(a) -> 'Old': return a", "def f(a) -> 'New': return a"),
        ("def f(a): return (lambda b: b)(a)", "def f(a): return (lambda *b: b)(a)"),
    ],
)
def test_code_with_the_same_instructions_shares_no_results(old, new):
    keys = set()
    for text in (old, new):
        names = {"__name__": "shop"}
        exec(text, names)  # noqa: S102 - versions of a module
        keys.add(key(names["f"], 1))

    assert len(keys) == 2


@pytest.mark.slow
@pytest.mark.parametrize("near", [False, True])
def test_invalidate_deletes_the_result_of_every_version(define, cache, near, monkeypatch):
    monkeypatch.setattr(specs, "PAGE_LIMIT", 2)
    monkeypatch.setattr(caching, "DELETED_CALLS_MAX", 3)
    versions = [
        define("item", near=near),
        define("item", "next(count) + 0", near=near),
        define("product", near=near),
        define("item, tax=1", near=near),
        define("item, tax=2", near=near),
        define("item", decorator=logged, near=near),
        define("item", decorator=functools.cache, near=near),
    ]
    others = [price(10) for price in versions]

    for invalidating in versions:
        for price in versions:
            price(1)
        assert cache.count() == 2 * len(versions) or near
        invalidating.invalidate(1)
        assert cache.count() == len(versions)

    assert [price(10) for price in versions] == others


def test_invalidate_finds_a_version_with_another_default(define):
    old, new = define("item, tax=1"), define("item, tax=2")
    assert (old(5, 2), old(5, 3)) == (0, 1)

    new.invalidate(5)

    assert (old(5, 2), old(5, 3)) == (2, 1)


@pytest.mark.parametrize(
    ("first", "first_call", "second", "second_call"),
    [
        ("a, tax=1", "5", "a, tax=2", "5, tax=1"),
        ("a, tax=1", "5", "a, tax=2", "5"),
        ("a, tax=1", "5", "a, tax", "5, 1"),
        ("a, b=1, c=1", "5, 2", "a, b=2, c=1", "5"),
        ("a, b=1, c=2, d=3", "5", "a, b=7, c=8, d=9", "5, 1, 2, 3"),
        ("a, b=1, c=1", "5, c=3", "a, b=1, renamed=1", "5, renamed=3"),
        ("a, *, c=1", "5, c=3", "a, *, renamed=1", "5, renamed=3"),
        ("a, c=1", "5, c=3", "a, added=0, c=1", "5, c=3"),
        ("a, b", "5, b=3", "a, *, b", "5, b=3"),
        ("a, b", "a=5, b=3", "b, a", "a=5, b=3"),
        ("a, **more", "5, tax=1", "a, tax=1, **more", "5"),
    ],
)
def test_invalidate_finds_a_version_with_other_parameters(
    define, cache, first, first_call, second, second_call
):
    calls = [(define(first), first_call), (define(second), second_call)]
    for price, arguments in calls:
        call(price, arguments.replace("5", "6"))

    for invalidating, invalidated in calls:
        for price, arguments in calls:
            call(price, arguments)
        call(invalidating.invalidate, invalidated)
        assert cache.count() == len(calls)


def test_invalidate_spares_other_calls_of_versions_with_the_same_parameters(define, cache):
    old, new = define("a, b=1, c=1"), define("a, b=1, c=1", "next(count) + 0")
    others = ["5", "3", "3, 5", "5, c=3"]
    for price, arguments in itertools.product((old, new), ["5, 3", *others]):
        call(price, arguments)

    new.invalidate(5, 3)

    assert cache.count() == 2 * len(others)


def test_invalidate_finds_a_call_to_which_a_decorator_adds_an_argument(define):
    price = define("connection, item", decorator=with_connection)
    assert price(item=5) == 0

    price.invalidate(5)

    assert price(item=5) == 1


def test_invalidate_spares_calls_whose_names_begin_alike(define):
    names = ["a", "a#", "a#b", "a/b", "a!", "ab", ""]
    price = define("name", key=str)
    for name in names:
        price(name)

    price.invalidate("a")

    assert list(map(price, names)) == [len(names), *range(1, len(names))]


def test_computation_of_another_version_is_not_stored_after_invalidate(define, cache):
    has_begun, may_end = threading.Event(), threading.Event()

    def slowly(function):
        @functools.wraps(function)
        def wrapper(item):
            has_begun.set()
            assert may_end.wait(BOUND_S)
            return function(item)

        return wrapper

    with ThreadPoolExecutor(1) as pool:
        computing = pool.submit(define("item", decorator=slowly), 1)
        assert has_begun.wait(BOUND_S)
        define("item").invalidate(1)
        may_end.set()

    assert (computing.result(), cache.count()) == (0, 0)


def test_invalidate_spares_other_closures_but_not_those_of_other_processes(cache, monkeypatch):
    def make(value):
        return cached(cache, ttl=600, patience=BOUND_S)(lambda: bool(value))

    with monkeypatch.context() as patch:
        patch.setattr(call_names, "_INTERPRETER", "0")
        in_other_process = make([])
    closures = [make("a"), make("b"), make([]), make([]), in_other_process]
    for closure in closures:
        closure()

    closures[0].invalidate()
    assert cache.count() == 4
    closures[2].invalidate()
    assert cache.count() == 2


def test_name_of_a_call_does_not_depend_on_the_version_of_unicode():
    assert key(anything, "é\U0001fae8").isascii()
