"""After each refusal of `up`, its advice brings the edit into force, and keeps the data.

test_edits.py follows the advice for the edits that `up` leaves out without failing.
"""

import json
import re
import resource
import shutil
import socket

import pytest
import yaml

from orchestrator.hosting.membership.effects import MembershipEffects
from raftcache.storage.files import OsFiles
from tests.support.advice import follow_advice
from tests.support.shell import SMALL_LOG, cluster_in
from tests.support.skips import needs_linux

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("checked_dry_runs")]


@pytest.fixture
def shell(tmp_path):
    with cluster_in(tmp_path, SMALL_LOG + "nodes: 1\nbase_port: auto\n") as shell:
        shell.document("set", "key", "kept")
        yield shell


def edit(shell, **settings):
    file = shell.folder / "cluster.yaml"
    file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | settings))


def refusal(shell, *options):
    """Return the error of `up`, which the dry run foretells, and which changes nothing."""
    before = shell.remembered()
    foretold, (code, _, err) = shell("up", "--dry-run", *options), shell("up", *options)
    assert (code, foretold[0], foretold[2].splitlines()[0]) == (78, 78, err.splitlines()[0])
    assert shell.remembered() == before
    return err


def assert_in_force(shell, **state):
    plan = shell.document("up", "--dry-run")
    assert plan["steps"] == plan["changes"] == plan["left_out"] == []
    assert state.items() <= shell.remembered().items()
    assert shell("get", "key")[1] == "kept\n"


def test_edits_that_need_a_stopped_cluster(shell):
    edits = {"cluster": "shop", "base_port": shell.reserve_ports(), "authentication": True}
    edit(shell, **edits, nodes=2)

    follow_advice(shell, refusal(shell))

    assert_in_force(shell, **edits)
    assert len(shell.remembered()["nodes"]) == 2


def test_a_taken_port(shell):
    shell.document("down")
    with socket.create_server(("127.0.0.1", shell.remembered()["base_port"] + 1)):
        port = int(re.search(r"write base_port: (\d+)", refusal(shell))[1])
        edit(shell, base_port=port)
        shell.document("up")

    assert_in_force(shell, base_port=port)


def test_a_taken_port_of_the_gateway(shell):
    base_port = shell.remembered()["base_port"]
    with socket.create_server(("127.0.0.1", base_port + 90)):
        edit(shell, base_port=base_port, gateway={"redis": f"127.0.0.1:{base_port + 90}"})
        assert "write redis: auto   in the section `gateway`" in refusal(shell)
        edit(shell, gateway={"redis": "auto"})
        shell.document("up")

    assert_in_force(shell, redis=f"127.0.0.1:{base_port + 79}")


@needs_linux  # Only there can the limit of another process be read.
def test_more_clients_than_the_running_cluster_has_descriptors_for(shell):
    resource.prlimit(shell.pids()["supervisord"], resource.RLIMIT_NOFILE, (1024, 1024))
    edit(shell, limits={"clients": 2000})
    assert shell("restart", "--rolling")[0] == 78

    follow_advice(shell, refusal(shell))

    assert_in_force(shell)


def test_segments_that_do_not_fit(shell, monkeypatch):
    edit(shell, storage={"segment": "8MiB"})
    with monkeypatch.context() as patch:
        patch.setattr(OsFiles, "free_bytes", lambda *_: 1_000_000)
        for options in ([], ["--wipe"]):
            assert "free that space" in refusal(shell, *options)

    follow_advice(shell, shell("up")[2])

    assert_in_force(shell)


def test_a_cluster_that_may_lack_the_space_to_move_is_not_told_to_stop(shell, monkeypatch):
    shell.document("set", "large", "x" * 500_000)
    port = shell.reserve_ports()
    edit(shell, base_port=port)
    monkeypatch.setattr(OsFiles, "free_bytes", lambda *_: 2_000_000)

    for advice in (refusal(shell), shell.status("ok")["file_problem"]):
        assert "free that space" in advice
        assert "cluster down" not in advice

    shell.document("down")
    shell.document("up")  # The estimate refuses no move.
    assert_in_force(shell, base_port=port)


def test_other_ports_after_the_loss_of_a_majority(shell):
    shell.document("scale", "2")
    shell.document("down")
    shutil.rmtree(shell.folder / ".cluster/nodes/n2")
    port = shell.reserve_ports()
    edit(shell, base_port=port)

    advice = refusal(shell)
    edit(shell, base_port=int(re.search(r"write base_port: (\d+)", advice)[1]))
    follow_advice(shell, advice.replace("cluster recover", "cluster recover --yes"))
    edit(shell, base_port=port)
    follow_advice(shell, refusal(shell))

    assert_in_force(shell, base_port=port)


def test_another_size_by_option(shell):
    follow_advice(shell, refusal(shell, "--nodes", "2"))

    assert len(shell.remembered()["nodes"]) == 2


def test_into_memory_and_back(shell):
    for durability, is_stopped in (("memory", False), ("os", False), ("memory", True)):
        if is_stopped:
            shell.document("down")
        edit(shell, storage={"durability": durability, "segment": "256KiB"})

        follow_advice(shell, refusal(shell))

        assert_in_force(shell, durability=durability)


def lose_a_folder(shell):
    shell.document("scale", "3")
    shell.document("down")
    shutil.rmtree(shell.folder / ".cluster/nodes/n3")


def link_a_folder(shell):
    shell.document("down")
    folder = shell.folder / ".cluster/nodes/n1"
    folder.symlink_to(folder.rename(shell.folder / "volume"))


def name_a_node(shell):
    shell.document("add", "spare")


def interrupt_an_addition(shell):
    def interrupt(*_):
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MembershipEffects, "start", interrupt)
        assert shell("add")[0] == 130
    shell.document("down")


def forget_the_file(shell):
    state = shell.remembered() | {"file": ""}
    (shell.folder / ".cluster/cluster.json").write_text(json.dumps(state))


@pytest.mark.parametrize(
    "prepare", [lose_a_folder, link_a_folder, name_a_node, interrupt_an_addition, forget_the_file]
)
def test_other_ports_for_an_unusual_cluster(shell, prepare):
    prepare(shell)
    port = shell.reserve_ports()
    edit(shell, base_port=port, nodes=2)

    follow_advice(shell, refusal(shell))

    assert_in_force(shell, base_port=port)
    assert len(shell.remembered()["nodes"]) == 2


def test_a_rolling_restart_needs_no_port_for_a_node_that_only_up_adds(shell):
    base_port = shell.remembered()["base_port"]
    edit(shell, base_port=base_port, nodes=2)

    with socket.create_server(("127.0.0.1", base_port + 2)):
        assert "(n2, clients) is in use" in refusal(shell)
        code, _, err = shell("restart", "--rolling")

    assert (code, "says nodes: 2" in err) == (0, True), err
