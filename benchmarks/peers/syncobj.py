"""PySyncObj: three processes with a replicated dict. It has no clients; the leader calls itself.

So its CPU time includes that of the callers. It syncs no log.
"""

import msgspec

from .system import System, first_line, free_ports, how_to_install
from .work import Sample, Work


class SyncObj(System):
    """A cluster of three in memory that sends each command at once."""

    mixes = ("set",)

    def missing(self) -> str:
        """Look for the package."""
        return how_to_install("pysyncobj", "pysyncobj")

    def start(self) -> None:
        """Start three processes, and wait until one is the leader."""
        ports = [str(port) for port in free_ports(3)]
        for own in ports:
            self.run("syncobj_process.py", own, *(port for port in ports if port != own))
        self._leader = next(
            process for process in self.processes if first_line(process) == "leader"
        )

    def measure(self, work: Work, driver: str = "") -> Sample:  # noqa: ARG002 - it has none
        """Let the leader send the load."""
        assert self._leader.stdin is not None, "the input is a pipe"
        self._leader.stdin.write(msgspec.json.encode(work) + b"\n")
        self._leader.stdin.flush()
        return self.listen(self._leader.stdout)
