"""A large transaction is applied once or not at all if a fault interrupts it."""

from contextlib import ExitStack, closing, contextmanager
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
KEYS_BEFORE = [b"old", b"queue"]
WRITES = [
    *[("INCR", "n"), ("GETDEL", "old"), ("LPOP", "queue")],
    *[("RENAME", "queue", "renamed"), ("EXPIRE", "renamed", 600)],
    # Rising scores would need too few chunks.
    ("ZADD", "z", *[number // 2 for number in reversed(range(2 * MEMBERS))]),
    *[("INCR", "n"), ("RPUSH", "renamed", "c")],
]
COMMITTED = [1, b"1", b"a", b"OK", 1, MEMBERS, 2, 2]


class HeldTransaction:
    """A transaction at a dedicated gateway, which pauses before an early chunk and a late chunk."""

    def __init__(self, endpoints, folder, cleanup, commands):
        self._folder = folder
        self.gateways = gateways.Gateways(endpoints, folder, [GATEWAY])
        cleanup.enter_context(closing(self.gateways)).start()
        for chunk in (EARLY_CHUNK, LATE_CHUNK):
            (folder / f"hold-{chunk}").touch()
        self._owner = cleanup.enter_context(self._connect())
        self._owner.send(("SET", "old", 1), ("RPUSH", "queue", "a", "b"), ("MULTI",), *commands)
        self._owner.write(("EXEC",))
        wait_until((folder / f"held-{EARLY_CHUNK}").exists, "the first chunks are staged")

    @property
    def attempts(self):
        """How often the transaction has begun. It runs again if the nodes have lost it."""
        return len(list(self._folder.glob("began-*")))

    @property
    def number(self):
        """The number of its only attempt."""
        [began] = self._folder.glob("began-*")
        return int(began.name.removeprefix("began-"))

    def advance(self):
        (self._folder / f"hold-{EARLY_CHUNK}").unlink(missing_ok=True)
        wait_until((self._folder / f"held-{LATE_CHUNK}").exists, "more chunks are staged")

    def finish(self):
        """Let the remaining chunks run, and return the reply to ``EXEC``."""
        self._release()
        return self.reply()

    def reply(self):
        return self._owner.read()

    @contextmanager
    def losing_the_reply_to_the_commit(self):
        """Let the transaction commit. Until the end of the block, the gateway gets no reply."""
        (self._folder / "lose-commit").touch()
        self._release()
        wait_until((self._folder / "lost-commit").exists, "the commit is applied")
        yield
        (self._folder / "lose-commit").unlink()

    def _release(self):
        self.advance()
        (self._folder / f"hold-{LATE_CHUNK}").unlink()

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
        folder = tmp_path / "gateway"
        yield lambda endpoints, commands=WRITES: HeldTransaction(
            endpoints, folder, cleanup, commands
        )


def started(nodes):
    """Start the nodes, and return their endpoints once they accept large transactions."""
    nodes.start()
    wait_until(lambda: nodes.ask(nodes.leader(), "redis_transaction", step="abort")["ok"])
    return {node.name: node.client_endpoint for node in nodes}


@pytest.fixture
def nodes(tmp_path):
    """Return three nodes that compact their logs early. They are not started."""
    with Nodes(tmp_path) as nodes:
        for node in nodes:
            write_settings(node, storage=node.values["storage"] | {"snapshot_wal_bytes": 1_000_000})
        yield nodes


def stop_a_follower(nodes):
    follower = nodes[nodes.followers()[0]]
    follower.kill()
    return follower


def return_with_a_snapshot(nodes, lagging):
    """Compact the logs of the running nodes, and start a stopped node, which needs a snapshot."""
    leader = nodes.leader()
    staged_index = nodes.done(leader, "status")["last_index"]

    def chunks_are_compacted():
        nodes.done(leader, "set", key="filler", value=bytes(500_000))
        statuses = [nodes.done(node.name, "status") for node in nodes if node is not lagging]
        bases = [status["last_index"] - status["sizes"]["log_entries"] for status in statuses]
        first_segments = set(nodes.folder.rglob("wal-00000001.seg"))
        return min(bases) > staged_index and len(first_segments) == 1

    wait_until(chunks_are_compacted)
    nodes.start()
    wait_until(lambda: "snapshot_installed" in lagging.log_text())


def make_leader(nodes, node):
    def leads():
        if (leader := nodes.leader()) != node.name:
            nodes.ask_at(nodes[leader].values["admin_endpoint"], "leader_transfer", to=node.name)
        return leader == node.name

    wait_until(leads, f"{node.name} leads", pause_s=0.1)


def assert_committed_once(transaction):
    assert (transaction.ask("GET", "n"), transaction.ask("ZCARD", "z")) == (b"2", MEMBERS)
    assert transaction.ask("EXISTS", "old", "queue") == 0
    assert transaction.ask("LRANGE", "renamed", 0, -1) == [b"b", b"c"]
    assert transaction.ask("TTL", "renamed") > 0


def assert_healthy(nodes):
    nodes.start()
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()


def test_transaction_survives_an_installed_snapshot_and_the_death_of_the_leader(nodes, begin):
    endpoints = started(nodes)
    lagging = stop_a_follower(nodes)
    transaction = begin(endpoints)
    return_with_a_snapshot(nodes, lagging)
    assert transaction.ask("KEYS", "*") == KEYS_BEFORE
    nodes[nodes.leader()].kill()

    assert transaction.finish() == COMMITTED
    assert_committed_once(transaction)
    assert_healthy(nodes)


def test_follower_commits_a_transaction_that_it_got_in_a_snapshot(nodes, begin):
    endpoints = started(nodes)
    lagging = stop_a_follower(nodes)
    transaction = begin(endpoints)
    return_with_a_snapshot(nodes, lagging)
    make_leader(nodes, lagging)
    assert transaction.ask("KEYS", "*") == KEYS_BEFORE

    assert transaction.finish() == COMMITTED
    assert_committed_once(transaction)
    assert transaction.attempts == 1
    assert_healthy(nodes)


def test_follower_aborts_a_transaction_that_it_got_in_a_snapshot(nodes, begin):
    endpoints = started(nodes)
    lagging = stop_a_follower(nodes)
    transaction = begin(endpoints)
    return_with_a_snapshot(nodes, lagging)
    make_leader(nodes, lagging)

    def locks():
        return nodes.done(lagging.name, "redis_transaction", step="locks")["databases"]

    assert locks() == [JOB_DATABASE]
    transaction.gateways.kill(GATEWAY)
    wait_until(lambda: not locks(), pause_s=0.1)

    transaction.gateways.start()
    assert transaction.ask("KEYS", "*") == KEYS_BEFORE
    assert transaction.ask("LRANGE", "queue", 0, -1) == [b"a", b"b"]
    assert transaction.ask("INCR", "n") == 1
    assert_healthy(nodes)


def test_follower_continues_a_large_read_that_it_got_in_a_snapshot(nodes, begin):
    endpoints = started(nodes)
    lagging = stop_a_follower(nodes)
    read = begin(endpoints, [("MGET", *["old", "new"] * 6_000)])
    read.ask("RENAME", "old", "new")
    return_with_a_snapshot(nodes, lagging)
    make_leader(nodes, lagging)

    assert read.finish() == [[b"1", None] * 6_000]
    assert_healthy(nodes)


def kill_the_leader(nodes):
    nodes[nodes.leader()].kill()


def restart_all_nodes(nodes):
    nodes.kill()
    nodes.start()


@pytest.mark.parametrize("fault", [Nodes.wait_ready, kill_the_leader, restart_all_nodes])
def test_commit_whose_reply_is_lost_is_applied_once_and_answered(nodes, begin, fault):
    transaction = begin(started(nodes))

    with transaction.losing_the_reply_to_the_commit():
        fault(nodes)

    assert transaction.reply() == COMMITTED
    assert_committed_once(transaction)
    assert transaction.ask("INCR", "n") == 3
    assert_healthy(nodes)


def test_follower_answers_a_repeated_commit_that_it_got_in_a_snapshot(nodes, begin):
    endpoints = started(nodes)
    lagging = stop_a_follower(nodes)
    transaction = begin(endpoints)

    with transaction.losing_the_reply_to_the_commit():
        return_with_a_snapshot(nodes, lagging)
        make_leader(nodes, lagging)

    assert transaction.reply() == COMMITTED
    assert_committed_once(transaction)
    assert_healthy(nodes)


def test_death_of_the_gateway_frees_the_lock_and_the_memory(tmp_path, begin):
    with Nodes(tmp_path, 1) as nodes:
        transaction = begin(started(nodes))
        leader = nodes.leader()

        def locks_and_memory():
            locks = nodes.done(leader, "redis_transaction", step="locks")["databases"]
            return locks, nodes.done(leader, "status")["sizes"]["bytes"]

        # The gateway would reserve the memory only after the last chunk.
        nodes.done(leader, "redis_transaction", step="reserve", transaction=transaction.number)
        locks, reserved_bytes = locks_and_memory()
        assert locks == [JOB_DATABASE]

        transaction.gateways.kill(GATEWAY)

        wait_until(lambda: not locks_and_memory()[0], pause_s=0.1)
        for key in KEYS_BEFORE:
            nodes.done(leader, "delete", key=b"redis/%d/%b" % (JOB_DATABASE, key))
        assert reserved_bytes > MEMBERS
        assert locks_and_memory() == ([], 0)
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

        assert transaction.ask("KEYS", "*") == KEYS_BEFORE
        assert transaction.finish() == COMMITTED
        assert_committed_once(transaction)
        assert transaction.attempts == 2
