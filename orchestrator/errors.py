"""Exceptions of the orchestrator, each with the exit code of the command line."""

import errno
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import ClassVar

from raftcache.common.system.cluster_support import ADVICE_FOR_WINDOWS
from raftcache.errors import of_last_step, with_outcome

EXIT_OK = 0
EXIT_CHECK_FAILED = 1
EXIT_UNKNOWN = 2
EXIT_USAGE = 64
EXIT_UNAVAILABLE = 69
EXIT_DEFECT = 70
EXIT_OUTPUT_FAILED = 74
EXIT_TRY_AGAIN = 75
EXIT_CONFIGURATION = 78
EXIT_INTERRUPTED = 130
EXIT_BROKEN_PIPE = 141


class OrchestratorError(Exception):
    """Base of all errors: the message says what failed and where, ``hint`` what to do next."""

    code: ClassVar[str] = "error"
    exit_code: ClassVar[int] = EXIT_CHECK_FAILED

    def __init__(self, message: str, *, hint: str = "", nothing_was: str = "") -> None:
        super().__init__(message)
        self.reason = message
        """The message without the sentence about the effect. Callers may extend it."""
        self.hint = hint
        self.nothing_was = nothing_was
        """A word such as "done" or "saved", if it is certain that the operation had no effect."""

    @property
    def message(self) -> str:
        """What has failed, and whether that had an effect."""
        applied = "no" if self.nothing_was else ""
        return with_outcome(self.reason, applied, f"nothing was {self.nothing_was}")

    def __str__(self) -> str:
        """Return the message."""
        return self.message

    def follow(self, changes: str = "") -> None:
        """Stop denying the effect of earlier steps, and begin the message with ``changes``."""
        self.reason, self.nothing_was = changes + of_last_step(self.reason), ""


class CheckFailed(OrchestratorError):  # noqa: N818 - named for the fact
    """A check failed, such as a compare or the search for leftovers."""

    code = "check_failed"


class LockLost(CheckFailed):
    """A write was refused, because the lock of its fence is no longer held."""

    code = "fenced"


class OutcomeUnknown(OrchestratorError):  # noqa: N818 - named for the fact
    """A write was sent, but it is unknown whether it was applied."""

    code = "unknown"
    exit_code = EXIT_UNKNOWN


class UsageError(OrchestratorError):
    """The command is invalid, or names something that does not exist."""

    code = "usage"
    exit_code = EXIT_USAGE


class NoSuchNode(UsageError):  # noqa: N818 - named for the fact
    """A node with the given name is not in the cluster."""

    code = "no_such_node"


class NoCluster(OrchestratorError):  # noqa: N818 - named for the fact
    """There is no cluster in this folder, or it does not run."""

    code = "no_cluster"
    exit_code = EXIT_UNAVAILABLE


class UnsupportedSystem(OrchestratorError):  # noqa: N818 - named for the fact
    """This is Windows, where only the clients work."""

    code = "unsupported_system"
    exit_code = EXIT_UNAVAILABLE

    def __init__(self) -> None:
        super().__init__(
            "a local cluster and the command line need Linux or macOS", hint=ADVICE_FOR_WINDOWS
        )


class NoQuorum(OrchestratorError):  # noqa: N818 - named for the fact
    """Too few nodes are up for a quorum."""

    code = "no_quorum"
    exit_code = EXIT_UNAVAILABLE


class TryAgain(OrchestratorError):  # noqa: N818 - named for the fact
    """The operation failed for now, and it is safe to repeat it."""

    code = "try_again"
    exit_code = EXIT_TRY_AGAIN


class NoMajority(TryAgain, NoQuorum):
    """No leader can be elected until a fault is undone."""


class Unfinished(TryAgain):
    """Processes or members were changed, or may have been, but the operation is not complete."""


class EndedAtStart(Unfinished):
    """The gateway ended in its first second, for example because its port was just taken."""


class BadConfiguration(OrchestratorError):  # noqa: N818 - named for the fact
    """cluster.yaml, the stored state or this host does not allow the operation."""

    code = "bad_configuration"
    exit_code = EXIT_CONFIGURATION


class UnusablePath(BadConfiguration):
    """The owner, the permissions or the mount of ``path`` do not allow the operation."""

    def __init__(self, message: str, *, path: Path = Path(), hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.path = path


class PortInUse(BadConfiguration):
    """Another program listens at a port of the cluster."""


class RefusedToStart(BadConfiguration):
    """A node or the gateway ended at its start, for example because its port was just taken."""


def file_error(error: OSError, hint: str = "") -> BadConfiguration:
    """Convert an error of the operating system, and name its file if it has one."""
    message = f"{error.filename}: {error.strerror}" if error.filename else f"{error.strerror}"
    if error.filename and error.errno in {errno.EACCES, errno.EPERM, errno.EROFS}:
        return UnusablePath(message, path=Path(str(error.filename)), hint=hint)
    return BadConfiguration(message, hint=hint)


@contextmanager
def reporting_changes(describe: Callable[[], str]) -> Iterator[None]:
    """Begin the message of an error with what ``describe`` says was changed, if anything was."""
    try:
        yield
    except OrchestratorError as error:
        if changes := describe():
            error.follow(f"{changes}, but then: ")
        raise
