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

    def __init__(self, command, addresses, folder, program=None, source=ROOT):
        """``program`` replaces the command `raftcache`, as `command` does in a container."""
        self._source = source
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
                cwd=self._source,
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


def start_init_container(container, addresses, keys, log, source=ROOT):
    """Start the init container of a gateway. The nodes' Service resolves to ``addresses``."""
    *python, program = container["command"]
    answers = [(0, 0, 0, "", (address, 0)) for address in addresses]
    resolver = f"import socket; socket.getaddrinfo = lambda *_, **__: {answers}\n"
    arguments = [word.replace("/keys", str(keys)) for word in container["args"]]
    with log.open("wb") as file:
        command = [sys.executable, *python[1:], resolver + program, *arguments]
        return subprocess.Popen(command, cwd=source, stdout=file, stderr=file)
