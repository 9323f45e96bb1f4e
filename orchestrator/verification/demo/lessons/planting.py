"""Planted bugs: small named changes of the product's functions in the simulator's process.

A bug quotes the code that it replaces. Quotes are compared as syntax trees, so that formatting
doesn't matter. The code object of the changed function replaces that of the original, so that every
reference to the function has the bug.
"""

import ast
import importlib
import inspect
import textwrap
from collections.abc import Iterable
from contextlib import ExitStack
from copy import copy
from dataclasses import dataclass
from types import CodeType, FunctionType
from typing import Any

from ....errors import OrchestratorError


class PlantingFailed(OrchestratorError):  # noqa: N818 - named for the fact
    """The quoted code has changed. Update the bug."""


@dataclass(frozen=True)
class Edit:
    """Replaces code that occurs exactly once in a function.

    Attributes:
        target: a function, method or property, as ``package.module:Class.name``.
        old: an expression, a statement, or the head of one without its block, such as ``if x:``.
        new: what replaces it. The block of a head stays, under the last head in ``new``.
    """

    target: str
    old: str
    new: str


def plant(bug: str, edits: Iterable[Edit]) -> ExitStack:
    """Plant a bug of this name in the running program; closing the result removes it.

    Raises:
        PlantingFailed: the program doesn't have the quoted code, or has it more than once.
    """
    trees: dict[FunctionType, ast.Module] = {}
    for edit in edits:
        function = function_of(bug, edit.target)
        if function not in trees:
            trees[function] = ast.parse(textwrap.dedent(inspect.getsource(function)))
        _replace(bug, edit, trees[function])
    planted = ExitStack()
    for function, tree in trees.items():
        planted.callback(setattr, function, "__code__", function.__code__)
        function.__code__ = _compile(bug, function, tree)
    return planted


def function_of(bug: str, target: str) -> FunctionType:
    """Return the function that a target names.

    Raises:
        PlantingFailed: there is none.
    """
    module_name, _, path = target.partition(":")
    found: Any = importlib.import_module(module_name)
    try:
        for name in path.split("."):
            found = inspect.getattr_static(found, name)
    except AttributeError as error:
        raise PlantingFailed(f"bug `{bug}`: there is no {target}. Update the bug") from error
    if isinstance(found, property):
        found = found.fget
    found = inspect.unwrap(getattr(found, "__func__", found))
    if not isinstance(found, FunctionType):
        raise PlantingFailed(f"bug `{bug}`: {target} is not a function")
    return found


class _Replacement(ast.NodeTransformer):
    """Replaces each node that equals the quoted one, and counts them."""

    def __init__(self, old: str, new: str) -> None:
        self.count = 0
        (self._old,), self._is_head = _parse(old)
        self._new: Any = _parse(new)[0]
        if len(self._new) == 1 and type(self._old) is type(self._new[0]) is ast.Expr:
            self._old, self._new = self._old.value, self._new[0].value
        self._wanted = self._shape(self._old)

    def visit(self, node: Any) -> Any:
        """Return a node, or its replacement."""
        self.generic_visit(node)
        if type(node) is not type(self._old) or self._shape(node) != self._wanted:
            return node
        self.count += 1
        if self._is_head:
            self._new[-1].body, self._new[-1].orelse = node.body, node.orelse
        return self._new

    def _shape(self, node: ast.AST) -> str:
        """Return what is compared: all but the block under a head, and the message of an assert."""
        node = copy(node)
        for name in ("body", "orelse") if self._is_head else ("msg",):
            if hasattr(node, name):
                setattr(node, name, None)
        return ast.dump(node)


def _parse(quote: str) -> tuple[list[Any], bool]:
    """Return the statements of a quote; and whether the last one has a head only."""
    try:
        return ast.parse(quote).body, False
    except SyntaxError:
        return ast.parse(quote + " pass").body, True


def _replace(bug: str, edit: Edit, tree: ast.Module) -> None:
    try:
        replacement = _Replacement(edit.old, edit.new)
    except SyntaxError as error:
        raise PlantingFailed(f"bug `{bug}`: a quote is not valid Python: {error}") from error
    replacement.visit(tree)
    if replacement.count != 1:
        raise PlantingFailed(
            f"bug `{bug}`: `{edit.old}` occurs {replacement.count} times in {edit.target}, "
            f"and must occur once. Update the bug"
        )


def _compile(bug: str, function: FunctionType, tree: ast.Module) -> CodeType:
    module = compile(ast.fix_missing_locations(tree), f"<bug: {bug}>", "exec")
    # The function's code is a constant of the module, so the module need not be executed.
    return next(
        constant
        for constant in module.co_consts
        if isinstance(constant, CodeType) and constant.co_name == function.__name__
    )
