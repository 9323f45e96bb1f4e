"""The gateway waits for `bin/cluster` while the command reports progress."""

import asyncio
import sys

from raftcache.gateway.api import cluster_command
from raftcache.gateway.api.cluster_command import ClusterCommand

REPORTS_THREE_TIMES = """
import pathlib, sys, time
for step in "123":
    print("waiting", step, file=sys.stderr, flush=True)
    while not pathlib.Path(sys.argv[-1], step).exists():
        time.sleep(0.01)
print('{"leader": "n1"}')
"""


def test_each_report_of_a_command_starts_the_time_limit_again(tmp_path, monkeypatch, capsys):
    """The command takes its next step only when the gateway begins another wait."""
    limits, wait_for = [], asyncio.wait_for

    def counted(awaited, seconds):
        (tmp_path / str(len(limits))).touch()
        limits.append(seconds)
        return wait_for(awaited, seconds)

    monkeypatch.setattr(asyncio, "wait_for", counted)
    command = ClusterCommand([sys.executable, "-c", REPORTS_THREE_TIMES])

    assert asyncio.run(command.run([str(tmp_path)])) == {"leader": "n1"}
    assert limits[:4] == [cluster_command.SECONDS_MAX] * 4
    assert capsys.readouterr().err == "waiting 1\nwaiting 2\nwaiting 3\n"
