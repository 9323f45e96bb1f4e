"""A mypy plugin that rejects unknown field names where mypy itself accepts any name.

It checks ``result.get("name")`` and ``"name" in result`` for TypedDicts, and
``replace(action, name=...)`` for the Structs of msgspec.
"""

from collections.abc import Callable

from mypy.errorcodes import CALL_ARG, LITERAL_REQ, TYPEDDICT_ITEM
from mypy.plugin import FunctionContext, MethodContext, Plugin
from mypy.plugins.common import try_getting_str_literals
from mypy.plugins.default import typed_dict_get_callback
from mypy.types import Instance, Type, TypedDictType, flatten_nested_unions, get_proper_types


def _check_key(call: MethodContext) -> Type:
    if isinstance(call.type, TypedDictType) and call.args and call.args[0]:
        keys = try_getting_str_literals(call.args[0][0], call.arg_types[0][0])
        if keys is None:
            call.api.fail("TypedDict key must be a literal", call.context, code=LITERAL_REQ)
        for key in keys or ():
            if key not in call.type.items:
                message = f'TypedDict "{call.type.fallback.type.name}" has no key "{key}"'
                call.api.fail(message, call.context, code=TYPEDDICT_ITEM)
    return call.default_return_type


def _check_get(call: MethodContext) -> Type:
    _check_key(call)
    return typed_dict_get_callback(call)


def _check_in(call: MethodContext) -> Type:
    # mypy discards the errors of `__contains__`, and then accepts `in` for any iterable.
    filters = call.api.msg.errors._watchers  # noqa: SLF001 - there is no public way
    suspended = filters.copy()
    filters.clear()
    _check_key(call)
    filters.extend(suspended)
    return call.default_return_type


def _check_replace(call: FunctionContext) -> Type:
    for struct in get_proper_types(flatten_nested_unions(call.arg_types[0])):
        for name in filter(None, call.arg_names[1]):
            if isinstance(struct, Instance) and not struct.type.has_readable_member(name):
                message = f'"{struct.type.name}" has no field "{name}"'
                call.api.fail(message, call.context, code=CALL_ARG)
    return call.default_return_type


_METHODS = {"typing.Mapping.get": _check_get, "typing.Mapping.__contains__": _check_in}


class FieldsPlugin(Plugin):
    """Tells mypy which calls to check."""

    def get_method_hook(self, fullname: str) -> Callable[[MethodContext], Type] | None:
        """Return the check for calls of a method."""
        return _METHODS.get(fullname)

    def get_function_hook(self, fullname: str) -> Callable[[FunctionContext], Type] | None:
        """Return the check for calls of a function."""
        return _check_replace if fullname == "msgspec.structs.replace" else None


def plugin(_version: str) -> type[Plugin]:
    """Return the plugin. mypy calls this function."""
    return FieldsPlugin
