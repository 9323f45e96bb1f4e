"""`lock`: runs a command while holding a lock of the cluster.

The lock is that of the client library. The command receives the fence of the lock. Writes with the
fence are refused when another client holds the lock, even if this process has not noticed it.
"""

import shlex
import signal
import time
from contextlib import suppress
from types import FrameType

from raftcache.client import Client, Forbidden, RequestError, TooLarge
from raftcache.client.recipes import Held, Lock
from raftcache.common.text.program import PROGRAM
from raftcache.status import Status

from ...admin.cluster import ClusterInfo
from ...admin.data.client import TIMEOUT_SECONDS
from ...errors import NoCluster, OrchestratorError, TryAgain, UsageError
from ...hosting.folder.authentication import owner_key_file
from ...hosting.folder.paths import Paths, cluster_variables
from ...hosting.folder.state import load_existing
from ...hosting.processes.child_environment import FENCE_CREATE_REV, FENCE_KEY
from ...hosting.processes.job import EXIT_SIGNALLED
from ...hosting.processes.job_cleanup import GRACE_SECONDS_WITHOUT_LOCK
from ...hosting.processes.signals import ENDING
from ...units import parse_duration_ms
from ..command import CommandCall, argument, command, request_timeout, to_seconds
from ..console import Console
from .run import require_program, start_command

TTL_MS = 15_000
TTL_MS_MIN = 1_000


class LockHeld(TryAgain):
    """Another process holds the lock."""

    code = "locked"


def _ttl_ms(text: str) -> int:
    milliseconds = parse_duration_ms(text)
    if milliseconds < TTL_MS_MIN:
        raise ValueError("with less than a second, the lock is lost at every short delay")
    return milliseconds


@command(
    argument("name", metavar="NAME", help="name of the lock"),
    argument(
        "--ttl",
        type=_ttl_ms,
        default=TTL_MS,
        metavar="15s",
        help="how long the lock stays held if this process dies or can't reach the cluster "
        "(default: 15s)",
    ),
    argument(
        "--wait",
        type=to_seconds,
        metavar="10s",
        help="how long to wait for the lock (default: no limit)",
    ),
    argument(
        "--delay",
        type=to_seconds,
        default=0.0,
        metavar="5s",
        help="wait this much longer if the previous holder did not release the lock; the same for "
        "all users of the name (default: 0s)",
    ),
    request_timeout(TIMEOUT_SECONDS),
    argument("command", nargs="*", metavar="CMD", help="command and its arguments, after --"),
)
def run_lock(call: CommandCall) -> int:
    """Run a command while holding a lock.

    One process holds the lock at a time. Other processes wait in the order of their requests. The
    exit code is that of the command. RAFTCACHE_FENCE_KEY and RAFTCACHE_FENCE_CREATE_REV tell the
    command the fencing token of its lock: a write with this token, such as `set --fence`, is
    refused once the lock is released or lost. If the cluster does not answer for two thirds of
    --ttl, a warning is printed. If the lock is lost, or a signal ends `lock`, the command and all
    processes that it has started get SIGTERM, and SIGKILL if they still run 10 s later (5 s after a
    loss); only then is the lock released. Ctrl-C is left to the command. Processes that a command
    leaves running when it ends by itself continue without the lock.

    Examples:
        bin/cluster lock nightly -- ./backup.sh
        bin/cluster lock nightly --wait 10s -- ./backup.sh   # 75 on timeout
        bin/cluster lock deploy --ttl 60s --delay 10s -- make deploy
    """
    options = call.options
    console = call.console
    if not options.command:
        raise UsageError("which command?", hint=f"{PROGRAM} lock NAME -- CMD ARGUMENTS")
    if not options.name:
        raise UsageError("a lock's name has at least one character")
    require_program(options.command[0])
    _let_signals_interrupt()
    state = call.cluster.load()
    endpoints = [node.client for node in state.nodes]
    key = _credential_path(call)
    variables = cluster_variables(_local_paths(call, state), endpoints, key)
    link_seconds = 0 if call.remote is None else call.remote.link_seconds
    timeout = call.request_seconds(options.timeout) + link_seconds
    with Client(endpoints, timeout=timeout, session_ttl=options.ttl / 1_000, key=key) as client:
        try:
            _check_cluster(client, state)
            lock = Lock(client, options.name, delay=options.delay)
            held = lock.acquire(options.wait)
        except TooLarge as error:
            raise UsageError(f"the name of the lock is too long: {error.message}") from error
        except Forbidden as error:
            raise UsageError(f"the lock was not acquired: {error.message}") from error
        except RequestError as error:
            raise TryAgain(
                f"the lock was not acquired: {error}", hint=f"{PROGRAM} status"
            ) from error
        if held is None:
            raise LockHeld(f"{options.name} is held by another process")
        began = time.monotonic()
        try:
            code = _perform(console, held, options.command, variables | _fence_variables(held))
            lost = held.lost
        finally:
            with suppress(RequestError):  # the session ends with this process, and the lock with it
                lock.release(held)
    console.document(
        ok=code == 0 and not lost,
        command=options.command,
        exit_code=code,
        lost=lost,
        fence={"key": held.fence.key.decode(), "create_rev": held.fence.create_rev},
        seconds=round(time.monotonic() - began, 3),
    )
    return code


def _check_cluster(client: Client[bytes], state: ClusterInfo) -> None:
    """Check that this cluster answers: another cluster may use its ports while it is down."""
    answered = Status.of(client.status()).cluster_id
    if answered != state.cluster_id:
        raise NoCluster(
            "another cluster answers at this cluster's ports",
            hint=f"{PROGRAM} up   needs these ports; for other ports, set `base_port` in"
            " cluster.yaml",
        )


def _local_paths(call: CommandCall, state: ClusterInfo) -> Paths | None:
    """Return the paths of the cluster, also if endpoints have named the cluster of this folder."""
    if call.remote is None:
        return call.paths
    with suppress(OrchestratorError):
        local = load_existing(call.paths)
        if local.cluster_id == state.cluster_id:
            return call.paths
    return None


def _fence_variables(held: Held) -> dict[str, str]:
    return {FENCE_KEY: held.fence.key.decode(), FENCE_CREATE_REV: str(held.fence.create_rev)}


def _credential_path(call: CommandCall) -> str:
    """Return the path of the credential for the cluster; empty if it needs none."""
    if call.remote is None:
        return owner_key_file(call.paths, call.cluster.load())
    return "" if call.remote.key is None else str(call.remote.key.path)


def _perform(console: Console, held: Held, command: list[str], environment: dict[str, str]) -> int:
    """Run the command.

    Warn when the lease is at risk, and end the command when the lock is lost.
    """
    warned = False
    with start_command(console, command, environment) as job:
        while (code := job.wait()) is None:
            if held.lost:
                console.note(f"the lock is lost: ending {shlex.join(command)[:60]}")
                return job.end(GRACE_SECONDS_WITHOUT_LOCK)
            if held.at_risk is not warned:
                warned = held.at_risk
                seconds = held.remaining
                console.note(
                    f"the cluster does not answer: the lock is lost in {seconds:.1f} s"
                    if warned
                    else "the cluster answers again: the lock was held all the time"
                )
    return code


def _let_signals_interrupt() -> None:
    """Let signals interrupt the wait for the lock, which gives up its place in the queue.

    Signals that are ignored, as under nohup, stay ignored.
    """
    for number in ENDING - {signal.SIGALRM}:  # the command line handles it
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _interrupt)


def _interrupt(number: int, _frame: FrameType | None) -> None:
    if number in {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}:
        raise KeyboardInterrupt(signal.Signals(number).name)
    raise SystemExit(EXIT_SIGNALLED + number)
