"""Imitates the files in which Linux describes the memory."""

from pathlib import Path

from raftcache.common.system.memory import PROC_VARIABLE

LARGE_HOST = {PROC_VARIABLE: str(Path(__file__).with_name("large_host"))}


def imitate_host(monkeypatch, folder, files):
    """Let ``folder`` with these files stand for /proc. In their text, HERE is that folder."""
    for name, text in {"meminfo": f"MemTotal:   {64 << 20} kB", **files}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f"{text}\n".replace("HERE", str(folder).replace(" ", r"\040")))
    monkeypatch.setenv(PROC_VARIABLE, str(folder))


def imitate_container(monkeypatch, folder, mib):
    files = {
        "self/cgroup": "0::/",
        "self/mountinfo": "9 1 0:9 / HERE ro - cgroup2 cgroup rw",
        "memory.max": mib << 20,
    }
    imitate_host(monkeypatch, folder, files)
    count_kills(folder, 0)


def count_kills(folder, count):
    (folder / "new").write_text(f"oom 77\noom_kill {count}\noom_group_kill 0\n")
    (folder / "new").replace(folder / "memory.events")
