"""`inspect`: looks inside the cache."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any

from raftcache import errors
from raftcache.client.requests.steps import Pause, run_steps
from raftcache.common.text.program import PROGRAM
from raftcache.limits import KEY_BYTES_MAX, SAMPLE_MS_MAX
from raftcache.monitoring.inspection import topics
from raftcache.monitoring.inspection.steps import (
    ANSWER_SECONDS,
    Ask,
    Collection,
    as_json,
    ask_statuses,
)

from ....errors import BadConfiguration, TryAgain, UsageError
from ....progress import ProgressNotes
from ...command import CommandCall, argument, command, number, request_timeout, to_seconds
from . import tables

_PRINTERS: dict[str, Callable[..., None]] = {
    "memory": tables.print_memory,
    "hot": tables.print_hot,
    "slow": tables.print_slow,
    "clients": tables.print_clients,
    "queues": tables.print_queues,
    "settings": tables.print_settings,
}
_SAMPLE_SECONDS = 3.0


def _sample_seconds(text: str) -> float:
    if not 0 < (seconds := to_seconds(text)) <= SAMPLE_MS_MAX / 1_000:
        raise ValueError(f"a sample takes from 1ms to {SAMPLE_MS_MAX // 1_000}s")
    return seconds


@command(
    argument("topic", choices=list(_PRINTERS), metavar="TOPIC", help=", ".join(_PRINTERS)),
    argument("prefix", nargs="?", metavar="PREFIX", help="memory: only the keys with this prefix"),
    argument(
        "--for",
        dest="seconds",
        type=_sample_seconds,
        metavar="3s",
        help="hot: how long to count (default: 3s)",
    ),
    argument(
        "--limit",
        type=number(1, 1_000),
        default=20,
        metavar="N",
        help="maximum number of prefixes, keys, slow requests or sessions to print (default: 20)",
    ),
    request_timeout(),
)
def run_inspect(call: CommandCall) -> None:
    """Show what uses the memory, hot keys, slow requests, clients, queues or settings.

    The command reads in small batches, fetches no values and changes nothing, so it is safe on a
    large and busy cluster. It also works without a quorum.

    Examples:
        bin/cluster inspect memory         # by prefix, and the largest keys
        bin/cluster inspect memory user:   # the same within a prefix
        bin/cluster inspect hot --for 10s  # the most read and written keys
        bin/cluster inspect slow           # the latest slow requests
        bin/cluster inspect clients        # sessions, locks and connections
        bin/cluster inspect queues         # jobs, their errors, and the longest lists
        bin/cluster inspect settings       # each node's active settings
    """
    show(call, call.options.topic, _steps(call), call.options.limit)


def collect(call: CommandCall, topic: str, steps: Any) -> Any:
    """Perform the steps of a topic, and return its report."""
    with _performer(call, topic) as perform:
        try:
            return run_steps(steps, perform)
        except errors.Unsupported as error:
            raise BadConfiguration(error.message, hint=call.cluster.full_restart()) from error
        except errors.Unreachable as error:
            raise TryAgain(error.message, hint=f"{PROGRAM} status") from error


def show(call: CommandCall, topic: str, steps: Any, limit: int) -> None:
    """Perform the steps of a topic, and print its report."""
    report = collect(call, topic, steps)
    if call.console.as_json:
        call.console.document(topic=topic, **as_json(report))
    else:
        _PRINTERS[topic](call.console, report, limit)
        if topic == "queues" and (hints := "\n".join(tables.failure_hints(report))):
            call.console.say(f"\n{hints}")


def _steps(call: CommandCall) -> Any:
    options = call.options
    notes = ProgressNotes(call.console.note)
    if options.prefix is not None and options.topic != "memory":
        raise UsageError("only `inspect memory` takes a PREFIX")
    if options.seconds is not None and options.topic != "hot":
        raise UsageError("--for is an option of `inspect hot`")
    if len(prefix := os.fsencode(options.prefix or "")) > KEY_BYTES_MAX:
        raise UsageError(f"a prefix has at most {KEY_BYTES_MAX} bytes")

    def on_progress(so_far: topics.Memory) -> None:
        notes.say(f"measured {so_far.total.keys:,} of about {so_far.keys_expected:,} keys")

    return {
        "memory": topics.memory(prefix, on_progress, options.limit),
        "hot": topics.hot(options.seconds or _SAMPLE_SECONDS, options.limit),
        "slow": topics.slow(),
        "clients": topics.clients(),
        "queues": topics.queues(),
        "settings": _settings(),
    }[options.topic]


def _settings() -> Collection[dict[str, Any]]:
    """Collect the settings of each node."""
    from ....hosting.config.table import settings_as_text  # It needs the extra `cluster`.

    statuses, unknown = yield from ask_statuses()
    nodes = {
        node: {"build": status.build, **settings_as_text(status.settings)}
        for node, status in statuses.items()
    }
    return {"nodes": nodes, "unknown": unknown}


@contextmanager
def _performer(call: CommandCall, topic: str) -> Iterator[Callable[[Ask | Pause], object]]:
    """Return the function that performs a step. It asks only nodes that answer now."""
    cluster = call.cluster
    seconds = call.options.timeout or ANSWER_SECONDS
    state = cluster.load_running()
    with closing(cluster.prober(state)) as prober:
        view = cluster.observe(state, prober, seconds)

        def perform(step: Ask | Pause) -> object:
            if isinstance(step, Pause):
                if topic == "hot" and not call.console.as_json:
                    call.console.note(f"counting for {step.seconds:g} s")
                time.sleep(step.seconds)
                return None
            names = step.nodes or [node.name for node in view.nodes]
            answering = [name for name in names if view.node(name).status]
            return dict.fromkeys(names) | prober.ask(answering, step.request, seconds)

        yield perform
