"""Converts a result to plain data that is tagged with type names, and back.

A converted value is either a MessagePack scalar or a list ``[class name, *content]``. Unlike
pickle, decoding never imports a module that the data names, and creates only the kinds of objects
that this module supports. A model's validators and serialisers do not run, so they can't change or
omit a field.
"""

import dataclasses
import datetime as dt
import decimal
import enum
import functools
import sys
import uuid
import zoneinfo
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from typing import Any, Final

import msgspec

from .call_names import annotation_form, digest
from .object_kinds import fields_of, is_model, is_secret, is_text, model_state, module_of, zone_of

_SCALARS: Final = frozenset({type(None), bool, float, str, bytes})
_INTEGERS: Final = range(-(2**63), 2**64)
_FACTORIES: Final = {
    kind.__name__: kind for kind in (list, set, dict, int, float, str, bool, decimal.Decimal)
}
"""The ``defaultdict`` factories that are preserved. Storing any other would mean storing code."""
_Conversion = tuple[Callable[[Any], Any], Callable[[Any], Any]]
"""A function that splits a value into parts, and a function that rebuilds it from the parts."""


def _moment(kind: type[dt.datetime] | type[dt.time]) -> _Conversion:
    def create(parts: list[Any]) -> Any:
        text, fold, zone = parts
        zone = zoneinfo.ZoneInfo(zone) if isinstance(zone, str) else zone
        return kind.fromisoformat(text).replace(fold=fold, tzinfo=zone)

    return lambda it: (it.replace(tzinfo=None).isoformat(), it.fold, zone_of(it)), create


def _mapping(kind: type) -> _Conversion:
    return (
        lambda mapping: [*mapping, *mapping.values()],
        lambda parts: kind(dict(zip(parts, parts[len(parts) // 2 :], strict=False))),
    )


def _by_arguments(kind: Callable[..., Any], arguments: Callable[[Any], Any]) -> _Conversion:
    return arguments, lambda parts: kind(*parts)


_STANDARD: Final[dict[type, _Conversion]] = {
    **{kind: (iter, kind) for kind in (list, tuple, set, frozenset)},
    **{kind: _mapping(kind) for kind in (dict, OrderedDict, Counter)},
    **{kind: _moment(kind) for kind in (dt.datetime, dt.time)},
    **{
        kind: _by_arguments(kind, lambda value: [str(value)])
        for kind in (int, complex, decimal.Decimal, uuid.UUID)
    },
    defaultdict: (
        lambda it: (getattr(it.default_factory, "__name__", None), dict(it)),
        lambda parts: defaultdict(_FACTORIES.get(parts[0]), parts[1]),
    ),
    deque: _by_arguments(deque, lambda items: (list(items), items.maxlen)),
    bytearray: _by_arguments(bytearray, lambda data: [bytes(data)]),
    dt.date: _by_arguments(dt.date, lambda day: (day.year, day.month, day.day)),
    dt.timedelta: _by_arguments(dt.timedelta, lambda it: (it.days, it.seconds, it.microseconds)),
    dt.timezone: _by_arguments(dt.timezone, lambda zone: zone.__getinitargs__()),
}


class TaggedValues:
    """Converts the results of one function."""

    def __init__(self) -> None:
        self._classes: dict[str, type] = {_tag_of(kind): kind for kind in _STANDARD}
        """Known classes by tag. Local and generic classes can't be looked up in their modules."""

    def learn(self, kind: type) -> str:
        """Remember a class that results may contain, and return its tag."""
        tag = _tag_of(kind)
        self._classes[tag] = kind
        return tag

    def to_data(self, value: Any, kinds: set[type]) -> Any:
        """Convert a value to tagged data, and add the classes that it contains to ``kinds``.

        Raises:
            TypeError: The value contains an object of an unsupported type.
        """
        kind: Any = type(value)
        if kind in _SCALARS or (kind is int and value in _INTEGERS):
            return value
        kinds.add(kind)
        parts_of, _ = _conversion(kind)
        return [self.learn(kind), *[self.to_data(part, kinds) for part in parts_of(value)]]

    def from_data(self, data: Any) -> Any:
        """Rebuild a value from tagged data. Raise an error if a class is unknown or has changed."""
        if type(data) is not list:
            return data
        tag, *parts = data
        _, create = _conversion(self._classes.get(tag) or _loaded_class(tag))
        return create([self.from_data(part) for part in parts])


def _tag_of(kind: type) -> str:
    return f"{module_of(kind).removesuffix('._local')}:{kind.__qualname__}"  # pathlib of 3.13


def _loaded_class(tag: str) -> Any:
    module, _, path = tag.partition(":")
    found: Any = sys.modules[module]
    for name in path.split("."):
        found = vars(found)[name]
    return found


@functools.lru_cache(maxsize=256)
def _conversion(kind: type) -> _Conversion:
    if kind in _STANDARD:
        return _STANDARD[kind]
    if issubclass(kind, enum.Enum):
        return _by_arguments(kind, lambda member: [member.value])
    if is_secret(kind):
        return _by_arguments(kind, lambda secret: [secret.get_secret_value()])
    if is_text(kind):
        return _by_arguments(kind, lambda value: [str(value)])
    if (fields := fields_of(kind)) is None:
        raise TypeError(f"objects of type {kind.__qualname__} are not supported")
    if dataclasses.is_dataclass(kind):  # without class variables
        fields = [field.name for field in dataclasses.fields(kind)]
    names = list(fields)
    layout = digest(annotation_form((names, _field_types(kind))), 4)

    def create(parts: list[Any]) -> Any:
        stored_layout, state = parts
        if stored_layout != layout:
            raise ValueError(f"the fields of {kind.__qualname__} have changed")
        return _with_state(kind, state)

    return lambda value: (layout, _state_of(value, names)), create


def _field_types(kind: Any) -> list[Any]:
    if dataclasses.is_dataclass(kind):
        return [field.type for field in dataclasses.fields(kind)]
    return [field.annotation for field in getattr(kind, "model_fields", {}).values()]


def _state_of(value: Any, names: list[str]) -> Any:
    if is_model(type(value)):
        return model_state(value)
    state = {name: getattr(value, name) for name in names if hasattr(value, name)}
    if not isinstance(value, tuple | msgspec.Struct):
        state.update(getattr(value, "__dict__", {}))
        state.pop("__orig_class__", None)  # `Box[int](...)` sets it
    return state


def _with_state(kind: Any, state: dict[str, Any]) -> Any:
    if issubclass(kind, tuple):
        return tuple.__new__(kind, state.values())
    if issubclass(kind, msgspec.Struct):
        return kind(**state)
    value = object.__new__(kind)
    if is_model(kind):
        value.__setstate__(state)
    else:
        for name, field in state.items():
            object.__setattr__(value, name, field)
    return value
