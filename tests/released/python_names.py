"""What a program finds in the public modules: names, arguments, methods, fields, fixed values."""

import enum
import inspect
from inspect import Parameter, Signature
from typing import Any, Union, get_origin

from bin.references.inspection import all_members, entry_of, find, public_members, public_paths
from bin.references.public_names import FIXTURES


def describe_public_names() -> dict[str, Any]:
    """Describe what a release records: the names that ``public_names`` lists as public."""
    found = {}
    for path in public_paths():
        thing = find(path)
        described = describe(thing)
        if inspect.isclass(thing):
            members = described["members"]
            described["members"] = {name: members[name] for name in sorted(public_members(thing))}
            if entry_of(thing).origin:
                described["call"] = None
        # Only pytest calls a fixture, so its arguments may change.
        found[path] = None if path.endswith(FIXTURES) else described
    return found


def lost_since(recording: dict[str, Any]) -> list[str]:
    """Return what a recording has and no longer works, whether it is listed as public or not."""
    lost = []
    for path, was in recording.items():
        try:
            thing = find(path)
        except (AttributeError, KeyError):
            lost.append(f"{path} is gone")
        else:
            lost += differences(was, describe(thing), path)
    return lost


def describe(thing: Any) -> Any:
    """Describe a class with its members, a function by its arguments, a constant by its value."""
    if not inspect.isclass(thing):
        return _describe_member(thing)
    members = {name: _describe_member(member) for name, member in all_members(thing).items()}
    errors = [base.__name__ for base in thing.__mro__[1:] if issubclass(base, Exception)]
    call = None if issubclass(thing, enum.Enum) else _describe_member(thing)
    return {"call": call, "catch_as": errors, "members": members}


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
