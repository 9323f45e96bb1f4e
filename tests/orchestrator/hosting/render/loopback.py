"""Runs the commands of generated files on loopback addresses."""

import os
import re
import shlex
import signal
import subprocess
import sys

from tests.support.paths import ROOT

RAFTCACHE = [sys.executable, "-m", "orchestrator.cli"]


class Node:
    """A node of a generated file, on a loopback address of its own."""

    def __init__(self, command, addresses, folder, program=None):
        """``program`` replaces the command `raftcache`, as `command` does in a container."""
        own = addresses[command.host]
        self.endpoint = f"tcp://{own}:7400"
        self.name = command.environment.get("RAFTCACHE_NODE_NAME", command.host.partition(".")[0])
        self._log = folder / f"{own}.log"
        paths = {"--data": folder / own / "node", "--keys": folder / "keys"}

        def adapted(text):
            flag, _, value = text.partition("=")
            if flag in paths:
                assert value.startswith("/")
                return f"{flag}={paths[flag]}"
            return re.sub(r"[\w.-]+(?=:\d)", lambda host: addresses.get(host[0], own), text)

        self._program = RAFTCACHE
        if program:
            self._program = [
                word.replace("raftcache", shlex.join(RAFTCACHE)).replace("/data", str(folder / own))
                for word in program
            ]
        self._arguments = [adapted(argument) for argument in command.arguments]
        self._environment = {
            **os.environ,
            **{name: adapted(value) for name, value in command.environment.items()},
            "RAFTCACHE_NODE_NAME": self.name,
        }

    def start(self):
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                [*self._program, *self._arguments],
                cwd=ROOT,
                env=self._environment,
                stdout=log,
                stderr=subprocess.STDOUT,
            )

    def kill(self):
        self._process.send_signal(signal.SIGKILL)
        self._process.wait()

    def stop(self):
        self._process.terminate()
        self._process.wait(60)
