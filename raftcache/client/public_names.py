"""Gives inherited methods the name of the public class.

Python names a function in the ``TypeError`` for wrong arguments. Without this, that would be a
private base class, which a user can't look up.
"""

import inspect
from collections.abc import Callable
from functools import update_wrapper
from types import FunctionType
from typing import Any, TypeVar, cast

C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., Any])


def renamed(function: F, owner: str) -> F:
    """Return a copy of a function that is named like a method of the class ``owner``."""
    copy = FunctionType(
        function.__code__,
        function.__globals__,
        function.__name__,
        function.__defaults__,
        function.__closure__,
    )
    update_wrapper(copy, function)
    copy.__kwdefaults__ = function.__kwdefaults__
    copy.__qualname__ = f"{owner}.{function.__name__}"
    return cast("F", copy)


def public(kind: C) -> C:
    """Decorate a class, so that its constructor and its public methods carry its name."""
    for name in dir(kind):
        method = inspect.getattr_static(kind, name)
        if inspect.isfunction(method) and (name == "__init__" or not name.startswith("_")):
            setattr(kind, name, renamed(method, kind.__name__))
    return kind
