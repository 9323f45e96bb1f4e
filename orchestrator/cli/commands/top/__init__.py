"""`top`: shows a cluster in the terminal, with keys that inject faults."""

import sys

from raftcache.common.text.program import PROGRAM

from ....errors import UsageError
from ...command import CommandCall, command


@command()
def run_top(call: CommandCall) -> None:
    """Show nodes, load, queues, locks, hot keys, events and logs, and cause faults with a key.

    The arrow keys choose a node. The keys below the screen are commands for that node, such as k
    for `bin/cluster kill`. ? shows all keys, and q quits.

    Examples:
        bin/cluster top
        bin/cluster status --watch     # the same without keys, also for pipes
    """
    from ....hosting.cluster import Cluster
    from .terminal import run

    if call.console.as_json or not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise UsageError("`top` needs a terminal", hint=f"{PROGRAM} status --watch")
    run(Cluster(call.paths))
