"""A container in which systemd is the first process, as on a host.

Its files are those of this machine. What changes is only in memory. It has no network.
"""

import os
import shutil
import signal
import subprocess
import sys
import sysconfig
from contextlib import suppress
from pathlib import Path

import psutil

from tests.support.leftovers import clean_up_after_the_run
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

_CGROUPS = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified"))
"""Where the hierarchy of version 2 may be."""
_COMMAND = """\
#!/bin/sh
export LD_LIBRARY_PATH=/opt/python/lib PYTHONPATH=/opt/raftcache/source
exec /opt/raftcache/bin/python -m orchestrator.cli "$@"
"""


def missing():
    """Return why this machine can't run such a container; empty if it can."""
    if os.geteuid() != 0:
        return "a container needs root"
    if not shutil.which("systemd-nspawn"):
        return "systemd-nspawn is not installed: run `tests/install.sh system`"
    if not any((folder / "cgroup.procs").exists() for folder in _CGROUPS):
        return "needs a kernel with control groups of version 2"
    return ""


def run_outside(*command):
    """Run a command outside of the machine."""
    subprocess.run(command, check=True, capture_output=True, timeout=60)


class Machine:
    """A machine that is not started yet. Write files below ``root``, then call ``boot``."""

    def __init__(self, folder):
        self._folder = folder
        self._name = f"raftcache-{os.getpid()}"
        self._process = None
        self._first = 0
        """The process id of systemd."""
        self._group = next(one for one in _CGROUPS if (one / "cgroup.procs").exists()) / self._name
        self.root = folder / "root"
        self.root.mkdir()
        layers = folder / "layers"
        layers.mkdir()
        clean_up_after_the_run("umount", "--lazy", self.root, layers)
        run_outside("mount", "-t", "tmpfs", "raftcache", layers)
        (layers / "upper").mkdir()
        (layers / "work").mkdir()
        options = f"lowerdir=/,upperdir={layers}/upper,workdir={layers}/work"
        run_outside("mount", "-t", "overlay", "raftcache", "-o", options, self.root)

    def install(self):
        """Make the program available at /opt/raftcache, as if pip had installed it there."""
        program = self.root / "opt/raftcache"
        python = f"python{sys.version_info.major}.{sys.version_info.minor}"
        for folder in ("bin", "source", f"lib/{python}/site-packages"):
            (program / folder).mkdir(parents=True, exist_ok=True)
        (self.root / "opt/python").mkdir()
        (program / "pyvenv.cfg").write_text("home = /opt/python/bin\n")
        (program / "bin/python").symlink_to(f"/opt/python/bin/{python}")
        command = program / "bin/raftcache"
        command.write_text(_COMMAND)
        command.chmod(0o755)
        return [
            f"--bind-ro={sys.base_prefix}:/opt/python",
            f"--bind-ro={ROOT}:/opt/raftcache/source",
            f"--bind-ro={sysconfig.get_path('platlib')}:/opt/raftcache/lib/{python}/site-packages",
        ]

    def boot(self, unit, binds):
        """Start systemd with this unit and what it needs; return why that is impossible, if so."""
        clean_up_after_the_run("find", self._group, "-type", "d", "-delete")
        self._group.mkdir()
        container = ["systemd-nspawn", "--register=no", "--keep-unit", "--private-network"]
        container += ["--resolv-conf=off", "--timezone=off", "--link-journal=no", "--console=pipe"]
        container += [f"--machine={self._name}", f"--directory={self.root}", *binds, "--boot"]
        join = f'echo $$ >{self._group}/cgroup.procs && exec "$@"'
        with (self._folder / "console").open("wb") as console:
            self._process = subprocess.Popen(
                ["sh", "-c", join, "sh", *container, "--", f"--unit={unit}"],
                env={**os.environ, "UNIFIED_CGROUP_HIERARCHY": "1"},
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=subprocess.STDOUT,
            )
        wait_until(self._has_booted, "systemd runs, or has failed", pause_s=0.2)
        ended = self._process.poll() is not None
        return (self._folder / "console").read_text() or "it ended" if ended else ""

    def _has_booted(self):
        if self._process.poll() is not None:
            return True
        with suppress(psutil.NoSuchProcess):
            for child in psutil.Process(self._process.pid).children():
                self._first = child.pid
        return bool(self._first) and self.run("systemctl", "show").returncode == 0

    def run(self, *command):
        """Run a command in the machine."""
        enter = [
            "nsenter",
            f"--target={self._first}",
            "--mount",
            "--uts",
            "--ipc",
            "--net",
            "--pid",
        ]
        return subprocess.run(
            [*enter, "--root", "--wd=/", *command],
            cwd="/",
            env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin:/opt/raftcache/bin"},
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )

    def close(self):
        if self._process is not None and self._process.poll() is None:
            os.kill(self._first or self._process.pid, signal.SIGKILL)  # All others end with it.
            self._process.wait(60)
        for mounted in (self.root, self._folder / "layers"):
            subprocess.run(["umount", "--lazy", mounted], check=False, capture_output=True)
        for group in sorted(self._group.rglob("*/"), reverse=True):
            with suppress(OSError):
                group.rmdir()
        with suppress(OSError):
            self._group.rmdir()
