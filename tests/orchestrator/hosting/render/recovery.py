"""Helpers for the tests of the manual's recovery procedures."""

import socket
from urllib.parse import urlsplit

from raftcache.client import Client, RequestError
from tests.support.pages import BLOCK
from tests.support.paths import ROOT
from tests.support.shell import run_here
from tests.support.waiting import wait_until

RECOVERY_PAGE = ROOT / "docs/operate/backup-and-recovery.md"
COUNT = 13
"""The value of the counter that a recovery must bring back."""
PAUSE_S = 0.2


def steps(heading, page=RECOVERY_PAGE):
    """Return the lines of each block of commands in a section of the manual."""
    section = page.read_text().partition(f"# {heading}\n")[2].partition("\n##")[0]
    return [commands.splitlines() for _, _, commands in BLOCK.findall(section)]


def _is_listening(endpoint):
    address = urlsplit(endpoint)
    with socket.socket() as probe:
        return probe.connect_ex((address.hostname, address.port)) == 0


class Observer:
    """Writes to a cluster of three nodes and checks it, using the credentials in ``folder``."""

    def __init__(self, endpoints, folder):
        self._endpoints = endpoints
        self._key = str(folder / "keys/client-admin.json")
        self._place = ("--endpoints", ",".join(endpoints), "--key", self._key)

    def fill(self):
        """Increment the counter, and wait until every node has stored it."""
        with Client(self._endpoints, key=self._key, timeout=60) as client:
            client.incr("counter", COUNT)
        wait_until(
            lambda: all(status.get("sizes", {}).get("keys") for status in self._statuses()),
            "all nodes have the counter",
            pause_s=PAUSE_S,
        )

    def save_and_spoil(self, path):
        assert run_here("snapshot", "save", str(path), *self._place)[0] == 0
        with Client(self._endpoints, key=self._key, timeout=60) as client:
            client.incr("counter")

    def wait_until_settled(self, running):
        """Wait until the running nodes have had the chance to form a cluster.

        If a recovery procedure is faulty, that cluster may have the wrong data.
        """

        def is_settled():
            answers = [status for status in self._statuses() if status]
            if len(answers) < 3:
                return len(answers) == running()
            is_gone = any("data_is_gone" in str(status["alarms"]) for status in answers)
            return is_gone or all(status["caught_up"] for status in answers)

        wait_until(is_settled, "the nodes have done what they can", seconds=120, pause_s=PAUSE_S)

    def check_recovered(self):
        wait_until(
            lambda: run_here("status", *self._place)[0] == 0, "ok", seconds=120, pause_s=PAUSE_S
        )
        with Client(self._endpoints, key=self._key, timeout=60) as client:
            assert client.get("counter") == b"%d" % COUNT
            wait_until(
                lambda: [member.role for member in client.members()] == 3 * ["voter"],
                "all nodes vote",
                pause_s=PAUSE_S,
            )

    def _statuses(self):
        return [self._status(endpoint) for endpoint in self._endpoints]

    def _status(self, endpoint):
        if not _is_listening(endpoint):  # A client would wait for its whole timeout.
            return {}
        with Client(endpoint, key=self._key, exactly_once=False) as client:
            try:
                return client.status(endpoint, timeout=3)
            except RequestError:
                return {}
