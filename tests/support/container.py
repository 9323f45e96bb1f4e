"""Runs the command of the Dockerfile as Docker would, in Linux namespaces. This needs root.

A container has its own processes, network, host name and root folder. Its file system has the
programs of this host, read-only, and a volume at /data.
"""

import ctypes
import json
import os
import re
import secrets
import select
import socket
import socketserver
import subprocess
import sys
import sysconfig
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

import psutil

from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S, wait_until

DOCKERFILE = (ROOT / "docs/deployment/Dockerfile").read_text().replace("\\\n", " ")

_ADDRESS = "192.0.2.2"
"""Published ports lead to this address of the container, and not to its loopback address."""
_CLONE_NEWNET = 0x40000000
_NAMESPACES = ("--mount", "--net", "--pid", "--uts")
_SET_UP = f"""
cat
ip link set lo up
ip address add {_ADDRESS}/32 dev lo
hostname "$NAME"
mount -t tmpfs -o mode=755 root root
umask 022
mkdir root/data root/dev root/proc root/host
mkdir -m 1777 root/tmp
echo "$FOLDERS" | while read -r folder; do
    mkdir -p "root$folder"
    mount --bind -o ro "$folder" "root$folder"
done
mount --bind volume root/data
mount --rbind /dev root/dev
mount -t proc proc root/proc
pivot_root root root/host
cd /
umount --lazy /host
for folder in $READ_ONLY; do mount -o remount,bind,ro "$folder"; done
exec "$@"
"""


def instructions(name):
    """Return the arguments of each instruction of the Dockerfile with this name."""
    return re.findall(rf"^{name} +(.*)$", DOCKERFILE, re.MULTILINE)


def health_check():
    (check,) = instructions("HEALTHCHECK")
    return json.loads(check.partition(" CMD ")[2])


class Container(ExitStack):
    """A running container, which is killed at the end of a ``with`` block.

    Containers with the same ``folder`` have the same volume. ``programs`` has `raftcache`.
    """

    def __init__(
        self,
        folder,
        programs,
        command,
        variables,
        *,
        user="",
        workdir="/data",
        entrypoint="",
        read_only=(),
    ):
        super().__init__()
        user, _, group = (user or instructions("USER")[0]).partition(":")
        self.volume = self.create_volume(folder)
        (folder / "root").mkdir(exist_ok=True)
        self._as_user = ["setpriv", f"--reuid={user}", f"--regid={group or 0}", "--clear-groups"]
        self._as_user += ["env", f"--chdir={workdir}"]
        self._environment = {
            **dict(line.split("=", 1) for line in instructions("ENV")),
            "PATH": f"{programs}:/usr/sbin:/usr/bin:/sbin:/bin",
            "READ_ONLY": " ".join(read_only),
            **variables,
        }
        self._log = folder / f"container-{secrets.token_hex(4)}.log"
        program = [entrypoint] if entrypoint else json.loads(instructions("ENTRYPOINT")[0])
        self._start(folder, programs, program + command)

    @staticmethod
    def create_volume(folder):
        """Return the volume. A new volume has the owner and the mode of the image's folder."""
        volume = folder / "volume"
        if not volume.exists():
            volume.mkdir(mode=0o700)
            os.chown(volume, *map(int, instructions("USER")[0].split(":")))
        return volume

    def _start(self, folder, programs, command):
        needed = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc", sys.base_prefix, sys.prefix]
        needed += [sysconfig.get_path("platlib"), str(programs.parent)]
        folders = "\n".join(filter(os.path.isdir, needed))
        set_up = ["unshare", *_NAMESPACES, "--fork", "sh", "-ec", _SET_UP, "sh"]
        with self._log.open("wb") as log:
            self._engine = subprocess.Popen(
                [*set_up, *self._as_user, *command],
                cwd=folder,
                env={**self._environment, "FOLDERS": folders, "NAME": secrets.token_hex(6)},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=subprocess.STDOUT,
            )
        (self.first_process,) = wait_until(psutil.Process(self._engine.pid).children)
        self._engine.stdin.close()  # Until now, even a short command could not end.
        self.callback(self._kill)

    def is_running(self):
        return self._engine.poll() is None

    def logs(self):
        return self._log.read_text()

    def await_log(self, text):
        wait_until(lambda: text in self.logs() or not self.is_running(), text)
        assert text in self.logs(), self.logs()

    def execute(self, *command, stdout=subprocess.PIPE, text=True, **options):
        """Run a command as `docker exec` does."""
        enter = ["nsenter", f"--target={self.first_process.pid}", *_NAMESPACES]
        return subprocess.run(
            [*enter, *self._as_user, *command],
            env=self._environment,
            stdout=stdout,
            stderr=subprocess.PIPE,
            text=text,
            timeout=BOUND_S,
            check=False,
            **options,
        )

    def publish(self, port):
        """Forward a free port on the loopback address of this host; return its number."""
        server = self.enter_context(_PublishedPort(self.first_process.pid, port))
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.callback(server.shutdown)
        return server.server_address[1]

    def wait(self):
        """Return the exit code."""
        return self._engine.wait(BOUND_S)

    def _kill(self):
        with suppress(psutil.NoSuchProcess):
            self.first_process.kill()
        self.wait()


class _PublishedPort(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, pid, port):
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self._network = Path(f"/proc/{pid}/ns/net")
        self._port = port

    def finish_request(self, request, _address):
        """Move the thread of a connection into the container's network, and copy both ways."""
        with suppress(OSError), self._network.open("rb") as network:
            assert ctypes.CDLL(None).setns(network.fileno(), _CLONE_NEWNET) == 0
            with socket.create_connection((_ADDRESS, self._port)) as inside:
                other = {request: inside, inside: request}
                while True:
                    source = select.select(list(other), [], [])[0][0]
                    if not (data := source.recv(65_536)):
                        return
                    other[source].sendall(data)
