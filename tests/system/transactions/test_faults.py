"""A large transaction is applied once or not at all if a fault comes between two of its chunks."""

from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from orchestrator.verification.chaos.jobs import gateways
from orchestrator.verification.chaos.scenario import JOB_DATABASE
from tests.support.nodes import Nodes, write_settings
from tests.support.shell import SMALL_LOG, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

GATEWAY = "gateway"
MEMBERS = 4_000
EARLY_CHUNK, LATE_CHUNK = 4, 6
COMMITTED = [1, MEMBERS, 2]


class HeldTransaction:
    """A transaction at a dedicated gateway, which pauses before an early chunk and a late chunk."""

    def __init__(self, endpoints, folder, cleanup):
        self._folder = folder
        self.gateways = gateways.Gateways(endpoints, folder, [GATEWAY])
        cleanup.enter_context(closing(self.gateways)).start()
        for chunk in (EARLY_CHUNK, LATE_CHUNK):
            (folder / f"hold-{chunk}").touch()
        self._owner = cleanup.enter_context(self._connect())
        scores = [number // 2 for number in range(2 * MEMBERS)]
        self._owner.send(("MULTI",), ("INCR", "n"), ("ZADD", "z", *scores), ("INCR", "n"))
        self._owner.write(("EXEC",))
        wait_until((folder / f"held-{EARLY_CHUNK}").exists, "the first chunks are staged")

    def advance(self):
        (self._folder / f"hold-{EARLY_CHUNK}").unlink(missing_ok=True)
        wait_until((self._folder / f"held-{LATE_CHUNK}").exists, "more chunks are staged")

    def finish(self):
        """Let the remaining chunks run, and return the reply to ``EXEC``."""
        self.advance()
        (self._folder / f"hold-{LATE_CHUNK}").unlink()
        return self._owner.read()

    def ask(self, *command):
        """Return the reply to a command of another client."""
        with self._connect() as connection:
            return connection.send(command)

    def _connect(self):
        return closing(self.gateways.connect(GATEWAY, JOB_DATABASE))


@pytest.fixture
def begin(tmp_path, monkeypatch):
    monkeypatch.setattr(gateways, "PROGRAM", [Path(__file__).with_name("held_gateway.py")])
    with ExitStack() as cleanup:
        yield lambda endpoints: HeldTransaction(endpoints, tmp_path / "gateway", cleanup)


def started(nodes):
    """Start the nodes, and return their endpoints once they accept large transactions."""
    nodes.start()
    wait_until(lambda: nodes.ask(nodes.leader(), "redis_transaction", step="abort")["ok"])
    return {node.name: node.client_endpoint for node in nodes}


def test_transaction_survives_an_installed_snapshot_and_the_death_of_the_leader(tmp_path, begin):
    with Nodes(tmp_path) as nodes:
        for node in nodes:
            write_settings(node, storage=node.values["storage"] | {"snapshot_wal_bytes": 1_000_000})
        endpoints = started(nodes)
        lagging = nodes[nodes.followers()[0]]
        lagging.kill()
        transaction = begin(endpoints)
        leader = nodes.leader()
        staged_index = nodes.done(leader, "status")["last_index"]

        def chunks_are_compacted():
            nodes.done(leader, "set", key="filler", value=bytes(500_000))
            statuses = [nodes.done(node.name, "status") for node in nodes if node is not lagging]
            bases = [status["last_index"] - status["sizes"]["log_entries"] for status in statuses]
            first_segments = {*tmp_path.rglob("wal-00000001.seg")}
            return min(bases) > staged_index and len(first_segments) == 1

        wait_until(chunks_are_compacted)
        nodes.start()
        wait_until(lambda: "snapshot_installed" in lagging.log_text())
        assert transaction.ask("DBSIZE") == 0
        nodes[nodes.leader()].kill()

        assert transaction.finish() == COMMITTED
        assert (transaction.ask("GET", "n"), transaction.ask("ZCARD", "z")) == (b"2", MEMBERS)
        nodes.start()
        nodes.assert_equal_hashes()
        nodes.assert_no_defects()


def test_death_of_the_gateway_frees_the_lock_and_the_memory(tmp_path, begin):
    with Nodes(tmp_path, 1) as nodes:
        transaction = begin(started(nodes))
        leader = nodes.leader()

        def locks_and_memory():
            locks = nodes.done(leader, "redis_transaction", step="locks")["databases"]
            return locks, nodes.done(leader, "status")["sizes"]["bytes"]

        locks, reserved_bytes = locks_and_memory()
        assert (locks, reserved_bytes > 0) == ([JOB_DATABASE], True)

        transaction.gateways.kill(GATEWAY)

        wait_until(lambda: locks_and_memory() == ([], 0), pause_s=0.1)
        assert nodes.done(leader, "set", key=f"redis/{JOB_DATABASE}/n", value="1")["created"]


def test_backup_restores_without_the_transaction_which_then_runs_again(tmp_path, begin):
    with cluster_in(tmp_path, f"nodes: 1\nbase_port: auto\n{SMALL_LOG}") as shell:
        state = shell.remembered()
        transaction = begin({node["name"]: node["client"] for node in state["nodes"]})
        shell.document("snapshot", "save", "saved")
        transaction.advance()
        file = shell.folder / "cluster.yaml"
        same_ports = f"base_port: {state['base_port']}"
        file.write_text(file.read_text().replace("base_port: auto", same_ports))

        shell.document("snapshot", "restore", "saved", "--wipe", "--keep-ttl")
        shell.document("up")

        assert transaction.ask("DBSIZE") == 0
        assert transaction.finish() == COMMITTED
        assert (transaction.ask("GET", "n"), transaction.ask("ZCARD", "z")) == (b"2", MEMBERS)
