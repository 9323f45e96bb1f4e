"""The limit of the memory, and the kills by the kernel."""

import os
import subprocess

import psutil
import pytest

from raftcache.common.formats.incidents import OUT_OF_MEMORY, last_memory_kills, present_stamp
from raftcache.common.system.memory import OutOfMemoryKills, memory_limit
from raftcache.settings import GIB
from tests.support.host_memory import count_kills, imitate_container, imitate_host
from tests.support.skips import needs_linux
from tests.support.waiting import wait_until

V2 = {
    "self/cgroup": "0::/a/b",
    "self/mountinfo": "9 1 0:9 / HERE/v2 rw shared:4 - cgroup2 cgroup2 rw,nsdelegate",
    "v2/a/b/memory.max": "max",
}
V1 = {
    "self/cgroup": "5:cpu:/other\n4:blkio,memory:/a/b\n0::/",
    "self/mountinfo": "7 1 0:7 / HERE/v1 rw - cgroup cgroup rw,blkio,memory\n"
    "8 1 0:8 / HERE/cpu rw - cgroup cgroup rw,cpu\n" + V2["self/mountinfo"],
    "v1/a/b/memory.limit_in_bytes": 9223372036854771712,
}
V1_IN_DOCKER = {**V1, "self/mountinfo": "7 1 0:7 /a/b HERE/v1 ro - cgroup cgroup rw,memory"}


@pytest.mark.parametrize(
    "files",
    [
        {**V2, "v2/a/b/memory.max": GIB, "v2/a/memory.max": 2 * GIB},
        {**V2, "v2/a/memory.max": GIB},
        {**V2, "v2/a/b/memory.high": GIB, "v2/a/b/memory.max": 2 * GIB},
        {**V2, "v2/a/memory.high": GIB, "v2/a/b/memory.high": "max"},
        {**V2, "v2/memory.max": GIB, "v2/a/b/memory.max": 2 * GIB},
        {**V1, "v1/a/b/memory.limit_in_bytes": GIB},
        {**V1, "v1/a/memory.limit_in_bytes": GIB},
        {**V1_IN_DOCKER, "v1/memory.limit_in_bytes": GIB},
        {**V1_IN_DOCKER, "v1/memory.stat": f"rss 5\nhierarchical_memory_limit {GIB}"},
    ],
)
def test_the_lowest_limit_of_the_cgroup_and_its_parents_applies(monkeypatch, tmp_path, files):
    imitate_host(monkeypatch, tmp_path / "with space", files)

    assert memory_limit() == (GIB, True)


@pytest.mark.parametrize(
    "files", [{}, V1, V2, {**V2, "v2/a/memory.max": 65 * GIB}, {**V2, "self/mountinfo": "?"}]
)
def test_otherwise_the_host_is_the_limit(monkeypatch, tmp_path, files):
    imitate_host(monkeypatch, tmp_path, files)

    assert memory_limit() == (64 * GIB, False)


def test_a_system_without_proc(monkeypatch, tmp_path):
    imitate_host(monkeypatch, tmp_path, {})
    (tmp_path / "meminfo").unlink()
    monkeypatch.setattr(os, "sysconf", {"SC_PHYS_PAGES": 1 << 19, "SC_PAGE_SIZE": 1 << 14}.get)

    assert memory_limit() == (8 * GIB, False)
    assert not OutOfMemoryKills().explains_sigkill()


@pytest.mark.parametrize(
    ("files", "counter"),
    [(V1, "v1/a/b/memory.oom_control"), (V2, "v2/a/memory.events"), (V2, "vmstat")],
)
def test_each_new_kill_explains_one_death(monkeypatch, tmp_path, files, counter):
    imitate_host(monkeypatch, tmp_path, {**files, counter: "oom_kill_disable 0\noom_kill 4"})
    kills = OutOfMemoryKills()
    assert not kills.explains_sigkill()

    (tmp_path / "vmstat").write_text("oom_kill 99")
    (tmp_path / counter).write_text("oom_kill_disable 0\noom_kill 6")

    assert [kills.explains_sigkill() for _ in range(3)] == [True, True, False]


@needs_linux
def test_a_kill_is_remembered_only_while_a_child_is_dying(monkeypatch, tmp_path):
    imitate_container(monkeypatch, tmp_path, 512)
    kills = OutOfMemoryKills()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        count_kills(tmp_path, 1)
        kills.ignore_other_victims([child.pid])
        assert not kills.explains_sigkill()

        count_kills(tmp_path, 2)
        child.kill()
        wait_until(lambda: psutil.Process(child.pid).status() == psutil.STATUS_ZOMBIE)
        kills.ignore_other_victims([child.pid])
    assert kills.explains_sigkill()


def test_kills_of_an_earlier_run_are_not_reported(tmp_path):
    messages = [f"n1 {OUT_OF_MEMORY}", "supervisord started with pid 7", f"n2 {OUT_OF_MEMORY}"]
    log = tmp_path / "log"
    log.write_text("".join(f"{present_stamp()} CRIT {message}\n" for message in messages))

    assert [kill.process for kill in last_memory_kills(log)] == ["n2"]
