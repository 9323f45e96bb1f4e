"""Real nodes are added, lose their disk and are removed, without a restart of the others."""

import shutil
from pathlib import Path
from typing import Any

import pytest

from raftcache.settings import Durability
from tests.support.nodes import Nodes, let_join, new_node
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("durability", ["fsync", "memory"])
def test_cluster_survives_member_add_disk_loss_and_removal(
    tmp_path: Path, durability: Durability
) -> None:
    with Nodes(tmp_path, durability=durability) as nodes:
        let_join(nodes)
        nodes.start()
        write(nodes, "a")

        added = new_node(nodes, 9)
        peer, client = added.values["peer_endpoint"], added.client_endpoint
        administer(nodes, "member_change", add=[{"id": "n9", "peer": peer, "client": client}])
        added.start()
        assert voters(nodes) == ["n1#1", "n2#1", "n3#1", "n9#2"]
        write(nodes, "b")

        (lost, *_) = [name for name in nodes.followers() if name != "n9"]
        nodes[lost].kill()
        shutil.rmtree(nodes[lost].directory)
        nodes[lost].start()
        assert wait_until(lambda: f"{lost}#3" in voters(nodes), f"{lost} is a member again")
        write(nodes, "c")
        nodes.wait_ready()
        nodes.assert_equal_hashes()

        administer(nodes, "member_change", remove=["n9"])
        wait_until(lambda: role(nodes, "n9") == "removed", "n9 knows that it was removed")
        assert len(voters(nodes)) == 3
        write(nodes, "d")
        nodes.assert_no_defects()


def administer(nodes: Nodes, op: str, **fields: Any) -> None:
    """Send a request to the admin socket of n1 until it succeeds."""

    def is_done() -> bool:
        endpoint = nodes["n1"].values["admin_endpoint"]
        reply = nodes.ask_at(endpoint, op, **fields)
        return reply is not None and bool(reply["ok"])

    wait_until(is_done, f"{op} is done")


def voters(nodes: Nodes) -> list[str]:
    """Return the voters with their incarnations, once no change is planned or under way."""

    def settled() -> list[str] | None:
        reply = nodes.ask(nodes.leader(), "members")
        if reply is None or not reply["ok"] or reply["changing"]:
            return None
        members = reply["members"]
        if any(one["joins"] or one["leaves"] for one in members):
            return None
        return [f"{one['id']}#{one['incarnation']}" for one in members if one["role"] == "voter"]

    return wait_until(settled, "no change is planned or under way")


def write(nodes: Nodes, key: str) -> None:
    nodes.done("n1", "set", key=key, value="x")


def role(nodes: Nodes, name: str) -> str | None:
    status = nodes.status(name)
    return None if status is None else str(status["role"])
