"""The list in bin/references/public_names.py agrees with the source and with the reference."""

import ast
import collections.abc
import inspect
import re
import typing
from functools import cache
from importlib import import_module
from typing import get_args, get_origin, get_overloads, get_type_hints, is_typeddict

import pytest

from bin.references.generate import BEGIN, DOCS
from bin.references.inspection import (
    all_members,
    by_title,
    entry_of,
    find,
    internal_members,
    is_project_module,
    parsed,
    public_members,
    public_paths,
    title_of,
)
from bin.references.public_names import CLASSES, FIXTURES, MODULES, SPECIAL_METHODS
from raftcache import errors
from raftcache.client import Client, client_base
from raftcache.client.commands import AsyncCommands, Commands

pytestmark = pytest.mark.completeness

ADVICE = "update bin/references/public_names.py"
INTRODUCTION, _, GENERATED = (DOCS / "reference/api.md").read_text("utf-8").partition(BEGIN)
SECTIONS = dict(re.findall(r"(?ms)^### (\S+)\n(.*?)(?=^###? |\Z)", GENERATED))
ABBREVIATIONS = set(re.findall(r"`(\w+)`", "".join(re.findall(r"(?m)^\|.*?\|", INTRODUCTION))))
"""The names in the first column of the table at the top of the reference."""
SHOWN_AS_CLIENT = {Commands, AsyncCommands, client_base.ClientBase}
"""Internal base classes, for which the reference writes ``Client`` or ``AsyncClient``."""


@cache
def classes():
    """Return the public classes by title, without aliases such as ``connect``."""
    return {
        title: kind
        for title, kind in by_title().items()
        if inspect.isclass(kind) and title.endswith(kind.__name__)
    }


def names_in(module):
    """Return the names without an underscore, except modules and imports from other libraries."""
    foreign = {
        alias.asname or alias.name
        for node in ast.walk(parsed(module))
        if isinstance(node, ast.ImportFrom) and not (node.level or is_project_module(node.module))
        for alias in node.names
    }
    names = {*(vars(module).keys() - foreign), *getattr(module, "__all__", ())}
    return {
        name for name in names if name[0] != "_" and not inspect.ismodule(getattr(module, name))
    }


def mismatches(owner, existing, public, internal):
    problems = {
        "is neither public nor internal": existing - public - internal,
        "is both public and internal": public & internal,
        "is listed, but does not exist": (public | internal) - existing,
    }
    return [f"{owner}.{name} {text}" for text, names in problems.items() for name in sorted(names)]


def class_mismatches(kind):
    existing = set(all_members(kind))
    return mismatches(kind.__name__, existing, public_members(kind), internal_members(kind))


@pytest.mark.parametrize("path", MODULES)
def test_the_list_has_exactly_the_names_of_a_module(path):
    module = import_module(path.removeprefix("raftcache_"))  # the source, and not its alias
    listed = MODULES[path]

    assert mismatches(path, names_in(module), listed.public, listed.internal) == [], ADVICE
    if hasattr(module, "__all__"):
        assert set(module.__all__) == listed.public - set(FIXTURES)


def test_the_list_has_exactly_the_members_of_each_class():
    assert CLASSES.keys() - classes().keys() == set(), ADVICE
    assert [text for kind in classes().values() for text in class_mismatches(kind)] == [], ADVICE
    assert [title for title, entry in CLASSES.items() if entry.types.keys() - entry.public] == []


class Extended(Client):
    CONSTANT = 1
    field: int

    def method(self):
        self.attribute, self._hidden = 1, 2

    @property
    def view(self):
        return self._hidden


def test_every_kind_of_new_name_is_noticed(monkeypatch):
    monkeypatch.setattr(Commands, "inherited", 1, raising=False)
    monkeypatch.setattr(errors, "CONSTANT", re.compile("a"), raising=False)

    assert "CONSTANT" in names_in(errors)
    assert class_mismatches(Extended) == [
        f"Extended.{name} is neither public nor internal"
        for name in ("CONSTANT", "attribute", "field", "inherited", "method", "view")
    ]


def test_a_stale_entry_is_noticed(monkeypatch):
    monkeypatch.setattr(CLASSES["Client"], "internal", {"gone"})

    assert class_mismatches(Client) == ["Client.gone is listed, but does not exist"]


def test_each_public_name_has_its_own_section():
    assert SECTIONS.keys() == by_title().keys()
    assert [path for path in public_paths() if by_title()[title_of(path)] is not find(path)] == []


def test_the_reference_has_the_public_members_and_no_internal_members():
    for title, kind in classes().items():
        text = "".join(SECTIONS[name] for name, base in classes().items() if base in kind.__mro__)
        elsewhere = "".join(re.findall(r"(?s)[Dd]escribed under .*?:(.*?)\.", text))
        shown = {
            *re.findall(r"(?m)^#### `\S+\.(\w+)`", text),
            *re.findall(r"(?m)^- `(\w+)", text),
            *re.findall(r"`(\w+)`", elsewhere),
        }

        assert public_members(kind) - SPECIAL_METHODS - shown == set(), title
        assert internal_members(kind) & shown == set(), title


def hints_of(thing):
    """Return the evaluated annotations, even of names that only type checkers import."""
    names = vars(typing) | vars(client_base) | by_title() | vars(inspect.getmodule(thing))
    return get_type_hints(thing, localns=names)


def annotations_of(thing):
    """Return the annotations of a function with its overloads, or of a property."""
    for wrapped in ("fget", "func", "__func__"):
        thing = getattr(thing, wrapped, thing)
    function = inspect.unwrap(thing)
    if not inspect.isfunction(function):
        return []
    return [hint for one in (function, *get_overloads(function)) for hint in hints_of(one).values()]


def classes_in(annotation):
    """Yield the classes of this project in an annotation, at any depth."""
    kind = get_origin(annotation) or annotation
    if is_typeddict(kind):  # It only describes keyword arguments.
        yield from classes_in(list(hints_of(kind).values()))
    elif inspect.isclass(kind) and is_project_module(kind.__module__):
        yield kind
    for argument in annotation if isinstance(annotation, list) else get_args(annotation):
        yield from classes_in(argument)


@cache
def used_classes():
    """Return the classes that each public function, constructor, member and alias mentions."""
    used = {}
    for title, thing in by_title().items():
        if title in FIXTURES:
            used[title] = [hints_of(inspect.unwrap(thing))["return"]]
        elif not inspect.isclass(thing):
            used[title] = [thing, type(thing), *annotations_of(thing)]
        else:
            used[title] = [] if entry_of(thing).origin else annotations_of(thing.__init__)
            fields, members = get_type_hints(thing), all_members(thing)
            for name in public_members(thing):
                used[f"{title}.{name}"] = [fields.get(name), *annotations_of(members[name])]
            bases = [
                base for kind in thing.__mro__ for base in vars(kind).get("__orig_bases__", ())
            ]
            used[title] += [argument for base in bases for argument in get_args(base)]
    return {where: set(classes_in(annotations)) for where, annotations in used.items()}


def test_every_class_that_a_public_name_takes_or_returns_is_public():
    """The members of each such class are checked in turn, so this holds at any depth."""
    known = {*classes().values(), *SHOWN_AS_CLIENT}

    assert {where: used - known for where, used in used_classes().items() if used - known} == {}


def test_every_type_that_the_reference_names_is_defined_there():
    """This covers aliases, type variables and the attributes of instances, too."""
    signatures = re.findall(r"(?ms)^####? \S+\n\n```python\n(.*?)```", GENERATED)
    attributes = re.findall(r"(?m)^- `\w+: ([^`]*)`", GENERATED)
    code = re.sub(r"'.*?'|\bmsgspec\.\w+", "", "\n".join([*signatures, *attributes]))
    named = set(re.findall(r"\b[A-Z]\w*", code))
    standard = {
        *("AbstractContextManager", "Any", "ClassVar", "False", "Literal", "None", "Path", "Self"),
        *("True", "TypeAlias", "Unpack", *collections.abc.__all__),
    }
    defined = {title.rpartition(".")[2] for title in SECTIONS}

    assert named - standard - defined - ABBREVIATIONS == set()
    assert ABBREVIATIONS - named == set()


def test_the_reference_says_how_to_get_an_instance_of_each_class():
    for title, kind in classes().items():
        section = " ".join(SECTIONS[title].split())
        if origin := entry_of(kind).origin:
            assert f"You get it from [`{origin}`]" in section
            # `Client.items` gets its result types from the arguments of a generic base class.
            assert kind in used_classes()["Client" if origin == "Client.items" else origin], title
        elif not issubclass(kind, Exception):
            ways = (f"```python {kind.__name__}(", "Create it with", "Pass any object")
            assert any(way in section for way in ways), title


def test_the_reference_has_no_markup_of_docstrings_and_no_history():
    assert re.findall(r":(?:attr|class|data|meth|func|mod):`|Compatibility\swith", GENERATED) == []
