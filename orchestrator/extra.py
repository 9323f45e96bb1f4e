"""Checks for the packages of the extra `cluster`, which `pip install raftcache` leaves out."""

from importlib.util import find_spec
from typing import ClassVar

from raftcache.common.system.cluster_support import CAN_RUN_CLUSTER

from .errors import EXIT_UNAVAILABLE, OrchestratorError, UnsupportedSystem

MODULES = ("aiohttp", "prometheus_client", "psutil", "sortedcontainers", "supervisor", "yaml")


class MissingPackage(OrchestratorError):  # noqa: N818 - named for the fact
    """A package of the extra is not installed."""

    code: ClassVar[str] = "missing_package"
    exit_code: ClassVar[int] = EXIT_UNAVAILABLE

    def __init__(self, module: str) -> None:
        super().__init__(
            f"this needs the Python package `{module}`, which is not installed",
            hint="pip install 'raftcache[cluster]'",
        )


def require_extra() -> None:
    """Check that all packages of the extra are installed.

    Raises:
        MissingPackage: one of them is not.
    """
    for module in MODULES:
        if find_spec(module) is None:
            raise MissingPackage(module)


def require_for_import(name: str) -> None:
    """Raise ImportError with advice if no cluster can run here."""
    try:
        if not CAN_RUN_CLUSTER:
            raise UnsupportedSystem
        require_extra()
    except OrchestratorError as error:
        raise ImportError(f"{name}: {error.message}: {error.hint}") from None
