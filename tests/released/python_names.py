"""What a program finds in the public modules: names, arguments, methods, fields, fixed values."""

import enum
import importlib
import inspect
from inspect import Parameter, Signature
from typing import Any, Union, get_origin

MODULES = [
    "raftcache",
    "raftcache.client",
    "raftcache.client.recipes",
    "raftcache.errors",
    "orchestrator.testing",
    "raftcache_orchestrator",
    "raftcache.integrations.django",
    "raftcache.integrations.flask_caching",
]
_PROTOCOLS = {
    *("__enter__", "__exit__", "__aenter__", "__aexit__", "__call__"),
    *("__iter__", "__next__", "__aiter__", "__anext__", "__len__", "__getitem__"),
}
_FOREIGN_PACKAGES = {"builtins", "enum", "msgspec", "typing", "cachelib", "django", "flask_caching"}


def describe_modules() -> dict[str, Any]:
    """Describe each public name of the public modules, as ``module.name``."""
    found = {}
    for path in MODULES:
        module = importlib.import_module(path)
        for name in public_names(module):
            found[f"{path}.{name}"] = describe(getattr(module, name))
    return found


def public_names(module: Any) -> list[str]:
    """Return the names that a module offers."""
    names = getattr(module, "__all__", None)
    if names is None:
        names = [
            name
            for name, value in vars(module).items()
            if not name.startswith("_")
            and getattr(value, "__module__", module.__name__) == module.__name__
            and not inspect.ismodule(value)
        ]
    return sorted(names)


def describe(thing: Any) -> Any:
    """Describe a class with its members, a function by its arguments, a constant by its value."""
    if not inspect.isclass(thing):
        return _describe_member(thing)
    members = {name: _describe_member(member) for name, member in sorted(_members(thing).items())}
    errors = [base.__name__ for base in thing.__mro__[1:] if issubclass(base, Exception)]
    call = None if issubclass(thing, enum.Enum) else _describe_member(thing)
    return {"call": call, "catch_as": errors, "members": members}


def _members(thing: type) -> dict[str, Any]:
    """Return its methods and attributes, inherited ones too, but not those of foreign classes."""
    found: dict[str, Any] = {}
    for base in reversed(thing.__mro__):
        if base.__module__.partition(".")[0] in _FOREIGN_PACKAGES:
            continue
        for name in {*vars(base), *getattr(base, "__annotations__", {})}:
            if not name.startswith("_") or name in _PROTOCOLS:
                found[name] = vars(base).get(name)
    return found


def _describe_member(member: Any) -> Any:
    if isinstance(member, classmethod | staticmethod):
        member = member.__func__
    elif not callable(member) and hasattr(member, "__get__"):
        member = member.__get__(None, object)  # a method that a descriptor stands for
    if isinstance(member, enum.Enum):
        member = member.value
    if isinstance(member, bool | int | str):
        return {"value": member}
    if get_origin(member) is Union:  # Before Python 3.14, a union only seemed to be callable.
        return "(*args, **kwargs)"
    if not callable(member):
        return None
    try:
        return _as_text(inspect.signature(member))
    except (TypeError, ValueError):
        return None


def _as_text(signature: Signature) -> str:
    """Return the arguments as Python writes them, with 0 for every default."""
    plain = [
        one.replace(
            annotation=Parameter.empty,
            default=one.default if one.default is Parameter.empty else 0,
        )
        for one in signature.parameters.values()
    ]
    return str(Signature(plain))


def read_signature(text: str) -> Signature:
    """Read what :func:`_as_text` has written."""
    found: list[Parameter] = []
    kind = Parameter.POSITIONAL_OR_KEYWORD
    for word in filter(None, text.strip("()").split(", ")):
        name, has_default, _ = word.partition("=")
        if name == "/":
            found = [one.replace(kind=Parameter.POSITIONAL_ONLY) for one in found]
        elif name.startswith("**"):
            found.append(Parameter(name[2:], Parameter.VAR_KEYWORD))
        elif name.startswith("*"):
            kind = Parameter.KEYWORD_ONLY
            if name != "*":
                found.append(Parameter(name[1:], Parameter.VAR_POSITIONAL))
        else:
            default = 0 if has_default else Parameter.empty
            found.append(Parameter(name, kind, default=default))
    return Signature(found)


def differences(was: Any, now: Any, where: str) -> list[str]:
    """Return what worked with ``was`` and does not work with ``now``."""
    if isinstance(was, dict) and "members" in was:
        if not isinstance(now, dict) or "members" not in now:
            return [f"{where} is no class any more"]
        lost = [f"{where} is no {name}" for name in was["catch_as"] if name not in now["catch_as"]]
        lost += differences(was["call"], now["call"], where)
        for name, member in was["members"].items():
            if name in now["members"]:
                lost += differences(member, now["members"][name], f"{where}.{name}")
            else:
                lost.append(f"{where}.{name} is gone")
        return lost
    if isinstance(was, str):
        return _call_differences(was, now, where)
    return [f"{where} was {was}, is {now}"] if was is not None and was != now else []


def _call_differences(was: str, now: Any, where: str) -> list[str]:
    """Try the ways to call it: each argument must arrive under its own name."""
    if not isinstance(now, str):
        return [f"{where}{was} can't be called any more"]
    old = [one for one in read_signature(was).parameters.values() if one.kind not in _ANY_NUMBER]
    needed = [one for one in old if one.default is Parameter.empty]
    for arguments in (needed, old):
        for by_position in (_BY_POSITION, _ONLY_BY_POSITION):
            positional = [one.name for one in arguments if one.kind in by_position]
            named = {one.name: one.name for one in arguments if one.kind not in by_position}
            try:
                bound = read_signature(now).bind(*positional, **named).arguments
            except TypeError as error:
                return [f"{where}{was} is {now} now: {error}"]
            if any(bound.get(name, name) != name for name in positional):
                return [f"{where}{was} is {now} now: the order differs"]
    return []


_ONLY_BY_POSITION = {Parameter.POSITIONAL_ONLY}
_BY_POSITION = {Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD}
_ANY_NUMBER = {Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD}
