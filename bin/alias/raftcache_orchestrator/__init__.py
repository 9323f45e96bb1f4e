"""Gives ``orchestrator`` in a clone the name that it has in a wheel."""

import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from orchestrator import *  # noqa: F403 - its `__all__`
else:
    from orchestrator import __all__, __dir__, __getattr__, __path__, errors  # noqa: F401

    sys.modules[f"{__name__}.errors"] = errors  # so that each error is one class under both names
