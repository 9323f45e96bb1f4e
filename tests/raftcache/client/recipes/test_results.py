"""Every caller of a cached function gets the same types, however the annotations are written."""

import datetime as dt
import enum
import functools
import sys
import types
import uuid
import zlib
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any, Generic, NamedTuple, TypeVar
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from pydantic import BaseModel, Field

from raftcache.client.recipes import async_cached
from raftcache.client.recipes.results import ResultCodec
from tests.support.waiting import BOUND_S

from .cache_keys import anything, key

T = TypeVar("T")


class Colour(enum.Enum):
    RED = "red"


class Point(NamedTuple):
    x: Any


class Struct(msgspec.Struct, frozen=True):
    x: Any


@dataclass(frozen=True, slots=True)
class Data:
    x: Any


class User(BaseModel):
    name: str


class Admin(User):
    level: int = 1


class Page(BaseModel, Generic[T]):
    items: list[T]


class Account(BaseModel, extra="allow", strict=True):
    """A model whose fields would be lost or changed by dumping it and validating the dump."""

    owner: User = Field(validation_alias="from", serialization_alias="to")
    hidden: int = Field(0, exclude=True)
    cents: Annotated[int, pydantic.AfterValidator(lambda euros: 100 * euros)]
    password: pydantic.SecretStr
    anything: Any = None
    _note: str = "none"


class Parsed(BaseModel):
    at: dt.datetime
    link: pydantic.HttpUrl


@dataclass
class Team:
    members: list[User]


@pydantic.dataclasses.dataclass
class Link:
    target: pydantic.HttpUrl


@dataclass
class Bill:
    prices: Iterable[Decimal]


class Shop(BaseModel):
    name: str

    @functools.cached_property
    def connection(self):
        return object()


def account(text="secret"):
    fields = {"from": Admin(name="ada"), "hidden": 7, "cents": 2, "anything": (Decimal(1),)}
    made = Account(**fields, password=pydantic.SecretStr(text), more={1})
    made._note = "changed"
    return made


def returning(annotation):
    def function(): ...

    function.__annotations__ = {"unknown": "Missing", "return": annotation}
    return function


def through_cluster(function, result):
    """Encode and decode a result with separate codecs, as two processes would."""
    return ResultCodec(function).decode(ResultCodec(function).encode(result))


def assert_same(found, expected):
    assert (type(found), found, repr(found)) == (type(expected), expected, repr(expected))


NIGHT = dt.datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
VALUES = [
    *(None, True, 1, -(2**63), 2**64 - 1, 2**64, -(2**63) - 1, 1.0, 1j, "1", b"1", bytearray(b"1")),
    *([], (1, [2]), {1}, frozenset({1}), {}, {(1, 2): {3: 4}, "a": None}, deque([1], 5)),
    *(OrderedDict(b=1, a=2), Counter("aab"), Decimal("9.90"), uuid.UUID(int=1), Colour.RED),
    *(NIGHT, NIGHT.astimezone(dt.UTC), NIGHT.date(), NIGHT.time(), dt.timedelta(-1, 2, 3)),
    *(Path("/a"), IPv4Address("10.0.0.1"), Point((1,)), Struct({1}), Data(Data(Decimal(1)))),
    *(User(name="ada"), defaultdict(list, a=[1]), defaultdict(int), defaultdict(None)),
]


@pytest.mark.parametrize("value", VALUES, ids=repr)
@pytest.mark.parametrize("annotation", ["Missing", "list[Missing] | None", "dt.missing", "1 +", T])
def test_result_keeps_its_types_if_the_annotation_does_not_tell_them(annotation, value):
    assert_same(through_cluster(returning(annotation), value), value)


def logged(function):
    @functools.wraps(function)
    def call(*args, **kwargs):
        return function(*args, **kwargs)

    return call


@pytest.mark.parametrize("wrap", [lambda same: same, logged, functools.cache, functools.partial])
def test_annotations_of_arguments_do_not_matter(wrap):
    assert_same(through_cluster(wrap(returning("list[Decimal]")), ("9.99",)), [Decimal("9.99")])


SHOP = """
from __future__ import annotations
from dataclasses import dataclass
from typing import TYPE_CHECKING, Self
if TYPE_CHECKING:
    from decimal import Decimal

@dataclass
class Item:
    name: str
    @staticmethod
    @cached
    def load(name: Decimal) -> Item: return Item(name)
    @classmethod
    @cached
    def all(cls) -> list[Self]: return [cls("tea")]

class Offer(Item): pass

@cached
def price() -> Decimal:
    from decimal import Decimal
    return Decimal("9.99")

def local():
    @dataclass
    class Part:
        size: int
    @dataclass
    class Item:
        part: Part
    @cached
    def load() -> Item: return Item(Part(1))
    return load(), load(), Item(Part(1))
"""


def load_module(monkeypatch, text, **names):
    module = types.ModuleType("shop")
    monkeypatch.setitem(sys.modules, "shop", module)
    vars(module).update(names)
    exec(text, vars(module))  # noqa: S102 - versions of one module
    return module


def test_functions_with_forward_references_are_cached(client, monkeypatch, store):
    def as_coroutine(function):
        @async_cached(client.inner, ttl=600, patience=BOUND_S)
        @functools.wraps(function)
        async def awaited(*args):
            return function(*args)

        return lambda *args: client.run(awaited(*args))

    shop = load_module(monkeypatch, SHOP, cached=as_coroutine if client.loop else client.cached)

    for _ in range(2):
        assert_same(shop.Item.load("tea"), shop.Item("tea"))
        assert_same(shop.Offer.all(), [shop.Offer("tea")])
        assert_same(shop.price(), Decimal("9.99"))
    first, second, expected = shop.local()

    assert first == second == expected
    stored = [event for event in store.events if not event["key"].endswith(b"!")]
    assert len(stored) == 4


@pytest.mark.parametrize("decorator", ["", "@logged", "@functools.cache"])
def test_annotations_without_the_future_import(monkeypatch, decorator):
    """Python 3.14 evaluates annotations lazily, so forward references need no quotes there."""
    text = f"{decorator}\ndef load(a: 'Missing', b: 'functools.missing' = 1) -> 'list[Later]': ..."
    if sys.version_info >= (3, 14):
        text = text.replace("'", "")
    shop = load_module(monkeypatch, text, logged=logged, functools=functools)

    assert key(shop.load, 1) == key(shop.load, a=1, b=1)
    assert_same(through_cluster(shop.load, [Decimal(1)]), [Decimal(1)])
    shop.Later = Decimal
    assert_same(through_cluster(shop.load, [Decimal(1)]), [Decimal(1)])


def test_annotation_that_resolves_later_or_only_in_some_processes(monkeypatch):
    function = returning("Later")
    early = ResultCodec(function)
    tagged = early.encode(Decimal(1))
    with monkeypatch.context() as patch:
        patch.setitem(globals(), "Later", Decimal)
        late = ResultCodec(function)
        plain = late.encode(Decimal(1))
        assert_same(late.decode(tagged), Decimal(1))

    with pytest.raises(TypeError, match="type is not known"):
        early.decode(plain)
    monkeypatch.setitem(globals(), "Later", Decimal)
    assert_same(early.decode(plain), Decimal(1))


ADA = User(name="ada")


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (User, ADA),
        (User, Admin(name="ada", level=2)),
        (Any, ADA),
        (User | None, None),
        (User | None, ADA),
        (User | Admin | str, Admin(name="ada")),
        (list[User], []),
        (list[User], [ADA]),
        (dict[int, tuple[User, ...]], {1: (ADA,)}),
        (Team, Team([ADA])),
        (Page[User], Page[User](items=[ADA])),
        (pydantic.RootModel[set[int]], pydantic.RootModel[set[int]]({1})),
        (Account, account()),
        (Link, Link("https://example.com")),
        (pydantic.HttpUrl, pydantic.HttpUrl("https://example.com")),
    ],
    ids=str,
)
def test_models_come_back_unchanged(annotation, value):
    assert_same(through_cluster(returning(annotation), value), value)


@pytest.mark.parametrize(
    ("annotation", "value"), [(Iterable[Decimal], [Decimal(1)]), (Bill, Bill((Decimal(1),)))]
)
def test_result_keeps_its_types_if_the_annotation_is_abstract(annotation, value):
    assert_same(through_cluster(returning(annotation), value), value)


def test_cached_property_is_no_part_of_a_model():
    shop = Shop(name="tea")
    assert shop.connection

    assert_same(through_cluster(returning(Shop), shop), Shop(name="tea"))
    assert key(anything, shop) == key(anything, Shop(name="tea"))


def test_models_need_no_more_room_than_their_json():
    users = [User(name=f"user-{number}") for number in range(1_000)]

    stored = ResultCodec(returning(list[User])).encode(users)

    assert len(stored) < sum(len(user.model_dump_json()) for user in users)


def test_model_keeps_its_parsed_values_and_knows_which_fields_were_set():
    parsed = Parsed(at="2026-01-01T10:00:00+02:00", link="https://example.com/a?b")
    found, admin = through_cluster(returning(Any), [parsed, Admin(name="ada")])

    assert found == parsed
    assert found.model_dump_json() == parsed.model_dump_json()
    assert admin.model_dump(exclude_unset=True) == {"name": "ada"}


def test_dict_becomes_the_annotated_model_and_another_result_is_refused():
    assert_same(through_cluster(returning(list[User]), [{"name": "ada"}]), [ADA])
    for wrong in ({"name": 1}, None, Page(items=[]), object()):
        with pytest.raises(TypeError, match=r"(?s)cannot be stored: .* return plain data"):
            ResultCodec(returning(User)).encode(wrong)


@pytest.mark.parametrize("fields", ["price: str", "price: int; tax: int = 0", "cost: int"])
def test_result_of_a_model_that_has_changed_is_not_used(monkeypatch, fields):
    text = "import pydantic\nclass Item(pydantic.BaseModel): {}\ndef load() -> Item: ..."
    old = load_module(monkeypatch, text.format("price: int"))
    stored = ResultCodec(old.load).encode(old.Item(price=1))
    new = load_module(monkeypatch, text.format(fields))

    with pytest.raises(ValueError, match="have changed"):
        ResultCodec(new.load).decode(stored)


@pytest.mark.parametrize("tag", ["builtins:print", "builtins:object", "this:s"])
def test_stored_data_can_neither_call_a_function_nor_import_a_module(tag):
    with pytest.raises((TypeError, KeyError)):
        ResultCodec(returning(Any)).decode(b"\xc1" + zlib.compress(msgspec.msgpack.encode([tag])))


def test_models_identify_a_call_by_their_types_and_values():
    def models():
        parsed = [Parsed(at=f"2026-01-01T10:00+0{hour}:00", link="http://a.b") for hour in (1, 2)]
        users = [User(name="ada"), User(name="bob"), Admin(name="ada"), {"name": "ada"}]
        return [*users, *parsed, Team(users[:1]), account(), account("other")]

    keys = [key(anything, model) for model in models()]

    assert len(set(keys)) == len(keys)
    assert keys == [key(anything, model) for model in models()]
    assert b"secret" not in key(anything, pydantic.SecretStr("secret"))
