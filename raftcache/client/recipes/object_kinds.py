"""Recognises the classes that ``@cached`` can serialise, without importing their libraries."""

import datetime as dt
import inspect
from collections.abc import Iterable
from functools import cached_property, lru_cache
from typing import Any, Final

_TEXT_MODULES: Final = frozenset({"pathlib", "pathlib._local", "ipaddress", "pydantic.networks"})


def module_of(named: Any) -> str:
    """Return the module of a class or function, by the name that it has in the main process."""
    module: str = named.__module__
    return "__main__" if module == "__mp_main__" else module


def is_model(kind: Any) -> bool:
    """Return whether a class is a Pydantic model."""
    return any(
        base.__name__ == "BaseModel" and base.__module__.startswith("pydantic.")
        for base in getattr(kind, "__mro__", ())
    )


def is_of_pydantic(kind: type) -> bool:
    """Return whether a class is a model, or another class of Pydantic, such as a URL."""
    return is_model(kind) or kind.__module__.startswith(("pydantic.", "pydantic_core"))


def model_state(model: Any) -> dict[str, Any]:
    """Return the state of a Pydantic model, without the values of its cached properties."""
    state = dict(model.__getstate__())
    derived = _cached_properties(model.__class__)
    state["__dict__"] = {name: it for name, it in state["__dict__"].items() if name not in derived}
    return state


@lru_cache(maxsize=256)
def _cached_properties(kind: type) -> set[str]:
    members = inspect.getmembers_static(kind)
    return {name for name, member in members if isinstance(member, cached_property)}


def is_secret(kind: type) -> bool:
    """Return whether a class is a Pydantic secret type, whose ``str`` hides the value."""
    return kind.__module__ == "pydantic.types" and hasattr(kind, "get_secret_value")


def is_text(kind: type) -> bool:
    """Return whether instances can be rebuilt from their ``str``: paths, IP addresses and URLs."""
    is_url = kind.__module__.startswith("pydantic_core") and kind.__name__.endswith("Url")
    return is_url or kind.__module__ in _TEXT_MODULES


def zone_of(moment: dt.datetime | dt.time) -> Any:
    """Return the IANA name of a value's time zone, or the ``tzinfo`` if it has no such name.

    Pydantic's time zones are converted to ``datetime.timezone``.
    """
    zone: Any = moment.tzinfo
    if type(zone).__module__ == "zoneinfo" and zone.key is not None:
        return zone.key
    if type(zone).__module__.startswith("pydantic_core"):
        return dt.timezone(zone.utcoffset(None))
    return zone


def fields_of(kind: Any) -> Iterable[str] | None:
    """Return the field names of a dataclass, Struct, attrs class, named tuple or Pydantic model."""
    if issubclass(kind, tuple):
        return getattr(kind, "_fields", None)
    if issubclass(kind, list | dict | set | frozenset | str | bytes | int | float):
        return None  # its fields do not cover the content of the built-in base class
    if hasattr(kind, "__attrs_attrs__"):
        return [attribute.name for attribute in kind.__attrs_attrs__]
    if is_model(kind):
        return list(kind.model_fields if hasattr(kind, "model_fields") else kind.__fields__)
    return getattr(kind, "__struct_fields__", getattr(kind, "__dataclass_fields__", None))
