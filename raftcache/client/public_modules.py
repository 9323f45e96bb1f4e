"""Makes classes show the module from which users import them, in reprs, tracebacks and pickles."""

from typing import Final

DEFINING_MODULES: Final[dict[type, str]] = {}
"""The original module of each class. The keys of ``@cached`` contain it, and must not change."""


def set_public_module(module: str, *values: object) -> None:
    """Set ``__module__`` of the classes among ``values`` that have no public module yet."""
    for value in values:
        if isinstance(value, type) and value.__module__ not in (module, "raftcache.errors"):
            DEFINING_MODULES[value] = value.__module__
            value.__module__ = module
