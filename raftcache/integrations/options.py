"""Parses the options of a cache backend, and warns about options that have no effect."""

from collections.abc import Callable, Mapping
from difflib import get_close_matches
from functools import cache
from typing import Any, Final, TypeAlias

from raftcache.client.requests.durations import parse_positive
from raftcache.client.requests.interruptions import raise_if_interruption

from .connection import log

Parse: TypeAlias = Callable[[Any], Any]
"""Returns the value to use for an option, or raises an exception that says what is wrong."""

_SYNONYMS: Final = {"ignore_exceptions": "ignore_exc"}
_SIZE_LIMITS: Final = frozenset({"max_entries", "cull_frequency", "threshold"})


class _InvalidError(ValueError):
    """An option has an invalid value. The message says which values are allowed."""


def _seconds(value: Any) -> float:
    try:
        return parse_positive(value, "timeout")
    except (TypeError, ValueError):
        raise _InvalidError("give seconds, more than 0") from None


def _flag(value: Any) -> bool:
    if value not in (True, False):
        raise _InvalidError("give True or False")
    return bool(value)


def unchanged(value: Any) -> Any:
    """Accept any value."""
    return value


_COMMON: Final[dict[str, Parse]] = {"timeout": _seconds, "ignore_exc": _flag, "wait": _flag}


def read_options(given: Mapping[str, Any], own: Mapping[str, Parse]) -> dict[str, Any]:
    """Return the parsed options by lower-case name, omitting options whose value is None.

    ``own`` has the parsers for the options that are specific to this backend.

    An invalid value is an error if the option has its exact name, such as ``timeout``. An option
    with another spelling, such as ``TIMEOUT``, may be left over from another backend, so an invalid
    value only causes a warning. If both spellings are given, the exact name wins.

    Raises:
        ValueError: A value is not valid.
    """
    known = {**_COMMON, **own}
    options = dict[str, Any]()
    for spelling in sorted(given, key=lambda spelling: spelling not in known):
        name = str(spelling).lower()
        value = given[spelling]
        name = _SYNONYMS.get(name, name)
        if name not in known:
            warn_of_ignored(spelling, _advice(name, known))
        elif value is None:
            continue
        elif spelling == name:
            options[name] = _parse(name, value, known[name])
        elif name in options:
            if value != options[name]:
                warn_of_ignored(spelling, f"{name} is given, too")
        else:
            try:
                options[name] = known[name](value)
            except Exception as error:  # noqa: BLE001 - it may import and call any class
                raise_if_interruption(error)
                warn_of_ignored(spelling, f"its value can't be used: {error}")
    return options


def _parse(name: str, value: Any, parse: Parse) -> Any:
    try:
        return parse(value)
    except _InvalidError as error:
        raise ValueError(f"the cache option {name} is {value!r}: {error}") from None


def _advice(name: str, known: Mapping[str, Parse]) -> str:
    contained = [option for option in known if option in name]
    [nearest] = get_close_matches(name, contained or known, n=1, cutoff=0)
    advice = f"it is unknown, and the nearest known option is {nearest}"
    if name in _SIZE_LIMITS:
        return f"{advice}. The cluster's setting cache.max_bytes limits the size"
    return advice


@cache
def warn_of_ignored(name: str, reason: str) -> None:
    """Log a warning, but only once: Django creates a backend for each thread or request."""
    log.warning("the cache option %s has no effect: %s", name, reason)
