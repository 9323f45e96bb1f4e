"""Fills the disk under a running cluster: ``python -m tests.system.cluster.full_disk FOLDER``.

Run it in a mount namespace of its own. It mounts a small file system at FOLDER, which is gone when
this process and the cluster have ended.
"""

import subprocess
import sys
from pathlib import Path

from raftcache.storage.files import OS_FILES
from tests.support.full_disk import check_full_disk
from tests.support.shell import Shell
from tests.support.waiting import wait_until

YAML = """
base_port: auto
storage: {segment: 256KiB, snapshot_wal: 1MiB}
"""


def fill(path: Path) -> None:
    """Write a file until not even one block is left."""
    with path.open("wb", buffering=0) as file:
        for size in (65_536, 4_096):
            try:
                while file.write(bytes(size)) == size:
                    pass
            except OSError:
                continue


def works_on_a_full_disk(shell: Shell) -> None:
    """Check that everything but writes works, and that writes resume when there is space."""
    filler = shell.folder / "filler"
    shell.status("ok")
    assert shell("set", "a", "before")[0] == 0
    fill(filler)
    for _ in range(2):
        assert shell("transfer")[0] == 0
        assert shell("kill", "n1")[0] == 0
        assert "n1" not in shell.pids()
        fill(shell.folder / "more")  # whatever became free
        assert shell("start", "n1")[0] == 0
        assert shell("get", "a")[1] == "before\n"
    assert shell("kill", "leader")[0] == 0
    assert shell("start")[0] == 0
    assert shell("restart", "n2")[0] == 0
    processes = shell.pids()
    assert set(processes) == {"supervisord", "n1", "n2", "n3"}

    filler.unlink()
    wait_until(lambda: shell("set", "b", "after")[0] == 0, "writes are taken again")
    assert shell("get", "b")[1] == "after\n"
    shell.status("ok")
    assert shell.pids() == processes, "no process has ended"
    fill(filler)


def main(folder: Path) -> None:
    """Mount, run, and take the cluster down on a full disk."""
    subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=24m", "none", str(folder)],
        check=True,
    )
    check_full_disk(OS_FILES, folder, lambda: fill(folder / "filler"))
    (folder / "filler").unlink()
    shell = Shell(folder, YAML)
    try:
        assert shell("up")[0] == 0
        works_on_a_full_disk(shell)
    finally:
        shell.end()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
