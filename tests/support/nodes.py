"""Node processes without an orchestrator, which tests start, pause, kill and send requests to."""

import random
import signal
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

import msgspec
import psutil
import zmq

from orchestrator.hosting.processes.ports import reserve_ports
from raftcache.raft.configuration import Member, bootstrap_configuration, server_id_of
from raftcache.settings import Durability
from raftcache.status import Status
from raftcache.storage.directory import bootstrap
from raftcache.storage.identity import Identity
from tests.support.paths import ROOT

from .link import Link
from .settling import settle_nodes
from .waiting import BOUND_S, wait_until

Reply = dict[str, Any]

ANSWER_MS = int(BOUND_S * 1_000)
HOST = "127.0.0.1"
_TEMPORARY_ERRORS = {"no_leader", "not_leader", "timeout", "overloaded"}
"""The errors during an election."""
_LONG_ELECTION_TIMEOUT = {"election_timeout_min_ms": 1_000, "election_timeout_max_ms": 2_000}
SEGMENT_BYTES = 2 * 1024 * 1024


class Node:
    """The settings of a node, and its process."""

    def __init__(self, name: str, settings: Path, values: dict[str, Any]) -> None:
        self.name = name
        self.settings = settings
        self.values = values
        self.process: subprocess.Popen[bytes] | None = None
        self.log = settings.with_suffix(".log")

    @property
    def client_endpoint(self) -> str:
        return str(self.values["client_endpoint"])

    @property
    def directory(self) -> Path:
        return Path(self.values["directory"])

    @property
    def pid(self) -> int:
        assert self.process is not None, f"{self.name} has no process"
        return self.process.pid

    def is_running(self) -> bool:
        """Return whether the process exists, even if it is paused."""
        return self.process is not None and self.process.poll() is None

    def start(self, command: Iterable[str] = ("-m", "raftcache.node")) -> None:
        """Start the process; it is not ready yet."""
        assert not self.is_running(), f"{self.name} runs already"
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, *command, str(self.settings)],
                cwd=ROOT,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
            )

    def send(self, number: signal.Signals) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    def kill(self) -> None:
        """Send SIGKILL, and wait until the process has ended."""
        if self.is_running():
            self.send(signal.SIGKILL)
        self.exit_code()

    def pause(self) -> None:
        """Send SIGSTOP, and wait until the process is stopped."""
        self.send(signal.SIGSTOP)
        process = psutil.Process(self.pid)
        wait_until(lambda: process.status() == psutil.STATUS_STOPPED, f"{self.name} is stopped")

    def resume(self) -> None:
        self.send(signal.SIGCONT)

    def copy(self, settings: Path) -> "Node":
        """Return the same node with another settings file."""
        return Node(self.name, settings, self.values)

    def exit_code(self) -> int:
        """Wait for the end of the process."""
        assert self.process is not None
        return self.process.wait(BOUND_S)

    def log_text(self) -> str:
        return self.log.read_text(errors="replace") if self.log.exists() else ""


class Nodes:
    """A cluster of processes in a folder. Leaving its ``with`` block kills what still runs."""

    def __init__(
        self,
        folder: Path,
        count: int = 3,
        *,
        durability: Durability = "fsync",
        limits: dict[str, int] | None = None,
        linked: bool = False,
        stable_leader: bool = False,
    ) -> None:
        """``stable_leader`` has the effect of ``STABLE_LEADER`` in tests/support/shell.py."""
        self.folder = folder
        self.cluster_id = random.randbytes(16).hex()
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self._last_id = 0
        numbers = range(1, count + 1)
        ports = reserve_ports(
            HOST,
            [band + number for band in (0, 100, 200) for number in numbers],
            start=random.randrange(1000),
        )
        assert ports is not None, "this host has no free ports"
        self._ports = ports
        """Kept until the end, because other tests look for free ports meanwhile."""
        base = ports.base
        self.links: dict[str, Link] = {}
        """With ``linked``, peers connect to these proxies instead of the nodes."""
        if linked:
            self.links = {f"n{number}": Link(HOST, base + 100 + number) for number in numbers}
            for link in self.links.values():
                link.start()
        members = tuple(map(self._member, numbers))
        self.by_name: dict[str, Node] = {}
        for number, member in zip(numbers, members, strict=True):
            values = {
                "format": 1,
                "cluster": "end-to-end",
                "cluster_id": self.cluster_id,
                "node_id": member.node_id,
                "incarnation": 1,
                "directory": str(folder / "nodes" / member.node_id),
                "client_endpoint": member.client_endpoint,
                "peer_endpoint": f"tcp://{HOST}:{base + 100 + number}",
                "events_endpoint": f"tcp://{HOST}:{base + 200 + number}",
                "admin_endpoint": f"ipc://{folder}/{member.node_id}.admin",
                "storage": {"durability": durability, "segment_bytes": SEGMENT_BYTES},
                "limits": limits or {},
                **(_LONG_ELECTION_TIMEOUT if stable_leader else {}),
            }
            settings = folder / f"{member.node_id}.json"
            node = self.by_name[member.node_id] = Node(member.node_id, settings, values)
            write_settings(node)
            identity = Identity(
                cluster_id=self.cluster_id,
                node_id=member.node_id,
                incarnation=1,
                configuration=bootstrap_configuration(members),
                durability=durability,
            )
            bootstrap(str(node.directory), identity, segment_bytes=SEGMENT_BYTES)

    def _member(self, number: int) -> Member:
        name = f"n{number}"
        port = self._ports.base + number
        peer_endpoint = self.links[name].endpoint if self.links else f"tcp://{HOST}:{port + 100}"
        return Member(server_id_of(name, 1), name, 1, peer_endpoint, f"tcp://{HOST}:{port}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._ports.close()
        try:
            self.kill()
        finally:
            for link in self.links.values():
                link.close()
            self._context.destroy(linger=0)

    def __iter__(self) -> Any:
        return iter(self.by_name.values())

    def __getitem__(self, name: str) -> Node:
        return self.by_name[name]

    @property
    def endpoints(self) -> list[str]:
        return [node.client_endpoint for node in self]

    def start(self) -> None:
        """Start every node that has no process, and wait until all work.

        A new cluster also settles. Later, the clients of a test may keep it from that.
        """
        is_new = all(node.process is None for node in self)
        for node in self:
            if not node.is_running():
                node.start()
        self.wait_ready()
        if is_new:
            self.settle()

    def settle(self) -> None:
        """Wait until the nodes have finished their work in the background."""
        settle_nodes(lambda: [Status.of(self.status(node.name) or {}) for node in self])

    def kill(self) -> None:
        """Kill all nodes at the same moment."""
        started = [node.process for node in self if node.process is not None]
        for process in started:
            process.kill()
        for process in started:
            process.wait(BOUND_S)

    def wait_ready(self) -> str:
        """Wait until there is a leader and all nodes have caught up; return the leader."""

        def condition() -> str | None:
            found = [self.status(node.name) for node in self]
            if not all(status and status["caught_up"] for status in found):
                return None
            leaders = {status["leader"]["id"] for status in found if status and status["leader"]}
            return leaders.pop() if len(leaders) == 1 else None

        try:
            return wait_until(condition, "a leader, and all nodes caught up", pause_s=0.03)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.logs()}") from None

    def leader(self, *, but: str = "") -> str:
        """Wait for a node that leads; with ``but``, for another one than that."""

        def condition() -> str | None:
            found = [
                (status["term"], node.name)
                for node in self
                if node.name != but
                and node.is_running()
                and (status := self.status(node.name))
                and status["role"] == "leader"
            ]
            return max(found)[1] if found else None

        return wait_until(condition, f"a leader other than {but or 'none'}")

    def followers(self) -> list[str]:
        leader = self.leader()
        return [node.name for node in self if node.name != leader]

    def status(self, name: str, timeout_ms: int = 500) -> Reply | None:
        """Return a node's status, or None when it does not answer."""
        reply = self.ask(name, "status", wait_ms=timeout_ms)
        return reply if reply and reply["ok"] else None

    def count_refusals(self, name: str = "n1") -> int:
        """Return how many requests a node has refused for lack of memory."""
        requests = self.done(name, "status")["metrics"]["requests"]
        return sum(count for _, code, count in requests if code == "over_quota")

    def done(self, name: str, op: str, **fields: Any) -> Reply:
        """Send a request that must succeed. Retry a temporary error if that is harmless."""

        def condition() -> Reply | None:
            reply = self.ask(name, op, **fields)
            assert reply is not None, f"{name} does not answer\n{self.logs()}"
            may_repeat = op == "set" or reply.get("applied") == "no"
            return None if may_repeat and reply.get("error") in _TEMPORARY_ERRORS else reply

        reply = wait_until(condition, f"{name} replies to {op}")
        assert reply["ok"], reply
        return reply

    def ask(self, name: str, op: str, *, wait_ms: int = ANSWER_MS, **fields: Any) -> Reply | None:
        """Send a request over a new connection; return None if there is no reply in time."""
        endpoint = self[name].client_endpoint
        return self.ask_at(endpoint, op, wait_ms=wait_ms, **fields)

    def ask_at(
        self, endpoint: str, op: str, *, wait_ms: int = ANSWER_MS, **fields: Any
    ) -> Reply | None:
        """Like :meth:`ask`, for any endpoint."""
        self._last_id += 1
        request = {"op": op, "id": self._last_id, **fields}
        with self.dealer(endpoint) as dealer:
            send_request(dealer, **request)
            if not dealer.poll(wait_ms):
                return None
            reply = receive_reply(dealer)
        assert reply["id"] == request["id"]
        return reply

    def dealer(self, endpoint: str, kind: int = zmq.DEALER) -> "zmq.Socket[bytes]":
        """Return a connected socket; a ``with`` block closes it."""
        socket = self._context.socket(kind)
        socket.setsockopt(zmq.LINGER, 0)
        socket.setsockopt(zmq.RECONNECT_IVL, 20)
        socket.connect(endpoint)
        return socket

    def assert_equal_hashes(self) -> None:
        """Check that all nodes hold the same state at the same index."""
        first, *others = [node.name for node in self]
        # A node with too many connections closes new ones without a reply.
        reply = wait_until(lambda: self.ask(first, "hash", wait_ms=6_000), f"{first} answers")
        assert reply["ok"], reply
        for name in others:
            same = self.ask(name, "hash", at=reply["at"])
            assert same is not None
            assert same["ok"], same
            assert (same["at"], same["digest"]) == (reply["at"], reply["digest"]), name

    def assert_no_defects(self) -> None:
        """Check that no node has logged an exception."""
        for node in self:
            assert "Traceback" not in node.log_text(), self.logs()

    def logs(self) -> str:
        """Return the end of every node's log, for the message of a failure."""
        return "\n".join(f"--- {node.name}\n{node.log_text()[-3000:]}" for node in self)


def write_settings(node: Node, **changes: Any) -> None:
    """Write a node's settings file, with some of the values changed."""
    node.settings.write_bytes(msgspec.json.encode({**node.values, **changes}))


def let_join(nodes: Nodes) -> None:
    """Configure every node to join the others if it has no data."""
    for node in nodes:
        peers = [other.values["peer_endpoint"] for other in nodes if other is not node]
        node.values["join"] = {"peers": peers}
        write_settings(node)


def new_node(nodes: Nodes, number: int) -> Node:
    """Return a node that the cluster does not know yet; it has no directory."""
    pattern = nodes["n1"].values
    port = int(str(pattern["client_endpoint"]).rpartition(":")[2]) - 1 + number
    name = f"n{number}"
    values: dict[str, Any] = {
        **pattern,
        "node_id": name,
        "incarnation": 0,
        "directory": str(nodes.folder / "nodes" / name),
        "client_endpoint": f"tcp://{HOST}:{port}",
        "peer_endpoint": f"tcp://{HOST}:{port + 100}",
        "events_endpoint": f"tcp://{HOST}:{port + 200}",
        "admin_endpoint": f"ipc://{nodes.folder}/{name}.admin",
        "join": {"peers": [node.values["peer_endpoint"] for node in nodes]},
    }
    node = nodes.by_name[name] = Node(name, nodes.folder / f"{name}.json", values)
    write_settings(node)
    return node


def send_request(dealer: "zmq.Socket[bytes]", **request: Any) -> None:
    dealer.send_multipart([b"", msgspec.msgpack.encode(request)])


def receive_reply(dealer: "zmq.Socket[bytes]") -> Reply:
    assert dealer.poll(ANSWER_MS), "no reply"
    return msgspec.msgpack.decode(dealer.recv_multipart()[1])


def exchange(dealer: "zmq.Socket[bytes]", **request: Any) -> Reply:
    send_request(dealer, **request)
    return receive_reply(dealer)
