"""Gives each node a file system of its own: a tmpfs that only this process and its children see."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from orchestrator.hosting.cluster import Cluster

_OWN_MOUNTS = ("unshare", "--map-root-user", "--mount")


def restart_with_own_mounts(arguments: Sequence[str]) -> None:
    """Run this program again, with more arguments, in a namespace where it may mount volumes.

    The function returns only if that is not possible.
    """
    if shutil.which(_OWN_MOUNTS[0]) is None:
        return
    with tempfile.TemporaryDirectory() as folder:
        probe = [*_OWN_MOUNTS, "mount", "-t", "tmpfs", "none", folder]
        if subprocess.run(probe, capture_output=True, check=False).returncode:
            return
    command = [*_OWN_MOUNTS, sys.executable, *sys.orig_argv[1:], *arguments]
    os.execvp(command[0], command)  # noqa: S606 - this program again


@contextmanager
def mounted(count: int, size_gib: int) -> Iterator[list[Path]]:
    """Yield this many empty volumes."""
    with ExitStack() as stack:
        volumes = []
        for _ in range(count):
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="raftcache-volume-"))
            mount = ["mount", "-t", "tmpfs", "-o", f"size={size_gib}g,mode=700", "none", folder]
            subprocess.run(mount, check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", folder], check=False)
            volumes.append(Path(folder))
        yield volumes


def move_data(cluster: Cluster, volumes: Sequence[Path]) -> None:
    """Stop the nodes, and move the data of each to a volume."""
    cluster.stop("all", wait=False)
    for node, volume in zip(cluster.state.nodes, volumes, strict=True):
        data = cluster.paths.data(node.name)
        data.symlink_to(shutil.move(data, volume))


def used_bytes(data: Path) -> int:
    """Return the disk space of a node. On a volume, it includes deleted files that are open."""
    if data.is_symlink():
        return shutil.disk_usage(data).used
    used = 0
    for file in data.iterdir():
        with suppress(FileNotFoundError):
            used += file.stat().st_blocks * 512
    return used
