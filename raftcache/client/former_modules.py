"""Provides the former module names that pickles from earlier releases refer to."""

import sys
from importlib import import_module
from types import ModuleType
from typing import Any, Final

_SUCCESSORS: Final = {
    "aio": "async_client",
    "async_watching": "async_watch",
    "local": "discovery",
    "pipelines": "pipeline",
    "records": "requests.records",
    "sessions": "requests.sessions",
    "sync": "blocking_client",
    "values": "requests.value_codecs",
    "watching": "watch",
    "recipes.async_caching": "recipes",
    "recipes.async_locks": "recipes",
    "recipes.async_queues": "recipes",
    "recipes.job_store": "recipes",
    "recipes.lease_queue": "recipes",
    "recipes.locks": "recipes",
    "recipes.queue": "recipes",
    "recipes.queue_base": "recipes",
    "recipes.queues": "recipes",
    "requests.values": "requests.value_codecs",
}
"""Maps each former module of this package to the module that now defines its names."""
_RENAMED: Final = {"Numbers": "SequenceNumbers"}


class _FormerModule(ModuleType):
    """Imports its successor when one of its names is needed."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):  # Tools probe every module for dunder attributes.
            raise AttributeError(name)
        successor = _SUCCESSORS[self.__name__.removeprefix(f"{__package__}.")]
        return getattr(import_module(f".{successor}", __package__), _RENAMED.get(name, name))


def register_former_modules() -> None:
    """Make the former modules importable."""
    for former in _SUCCESSORS:
        name = f"{__package__}.{former}"
        sys.modules[name] = _FormerModule(name)
