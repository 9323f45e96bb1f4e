"""A cluster of one node in this process: the real server of the simulator, behind a socket."""

import time

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import Profile
from raftcache.store.commands import COMMAND_VERSION

from .fake_node import FakeNode

_AT_ONCE = dict.fromkeys(["turn_us", "disk_us", "delay_us"], (1, 1))
_REQUEST_US = 50


class MemoryNode(FakeNode):
    """A node that starts in milliseconds. ``settings`` are those of a simulation profile.

    The cluster stays at this ``version`` of commands until :meth:`upgrade`.
    """

    _idle_ms = 20

    def __init__(self, version=COMMAND_VERSION, **settings):
        profile = Profile(nodes=1, durability="memory", **_AT_ONCE, **settings)
        self._cluster = SimulatedCluster(1, profile)
        self._cluster.checks.enabled = False
        server = self._cluster.up().process("n1").server
        self._versions, server_id = server.maintenance.versions, server.raft.state.server_id
        self._versions._members_below = lambda wanted: [server_id] if wanted > version else []
        self._name = self._cluster.elect()
        self._zero_us = time.monotonic_ns() // 1_000 - self._cluster.scheduler.now_us
        self.edit = lambda _request, reply: reply
        """Returns the reply to send for a request that the server has executed."""
        super().__init__(type(self)._serve)

    def upgrade(self):
        del self._versions._members_below

    def ask(self, op, **fields):
        """Return the reply to a request that passes no socket, and is not recorded."""
        return self.in_thread(lambda: self._cluster.ask(self._name, op, **fields))

    def _serve(self, request):
        envelope = self._envelope

        def send(call):
            reply = {**call.reply, "id": request["id"]}
            reply.pop("leader", None)  # the endpoints of the simulation do not exist
            self._reply(envelope, request, self.edit(request, reply))

        self._on_idle()
        fields = {name: value for name, value in request.items() if name != "id"}
        self._cluster.request(self._name, **fields).on_answer = send
        self._cluster.scheduler.run_us(_REQUEST_US)

    def _on_idle(self):
        """Let the virtual time catch up with the real one."""
        scheduler = self._cluster.scheduler
        scheduler.run_us(max(0, time.monotonic_ns() // 1_000 - self._zero_us - scheduler.now_us))
