"""Mistakes with the identity of nodes: joining, incarnations and removed members."""

from ..bug import Edit, bug

_PLANS = "raftcache.node.membership.plans"
_MEMBERSHIP = "raftcache.node.membership.changes"
_ADMISSION = "raftcache.node.membership.peers"
_SERVER = "raftcache.node.server"

IDENTITY_BUGS = (
    bug(
        "lets a node that lost its state be its former self",
        "an incarnation serves one process's state only",
        Edit(f"{_PLANS}:grant", "if is_free(present, newest):", "if True:"),
    ),
    bug(
        "gives a removed member's incarnation to the next",
        "incarnations only rise, removed ones included",
        Edit(
            f"{_PLANS}:_Draft.__init__",
            "self._mark = present.highest_incarnation()",
            "self._mark = max(member.incarnation for member in present.members)",
        ),
    ),
    bug(
        "grants a place that is not committed",
        "thesis §4.1: what a leader only proposes may never be",
        Edit(
            f"{_MEMBERSHIP}:Membership.on_join",
            "_, committed = self._peers.committed",
            "committed = self._node.raft.state.configuration",
        ),
        Edit(
            f"{_ADMISSION}:PeerRegistry.answer",
            "index, configuration = self.committed",
            "index, configuration = self._node.raft.state.configurations[-1]",
        ),
    ),
    bug(
        "lets two processes share a name",
        "nobody takes the place of a member that was heard a moment ago",
        Edit(
            f"{_MEMBERSHIP}:Membership._obstacle",
            "if newest.claim != request.claim and self._is_alive(newest):",
            "if False:",
        ),
        world="member",
    ),
    bug(
        "gives a vote to learners that lack the log",
        "thesis §4.2.1: promoted once caught up",
        Edit(
            f"{_MEMBERSHIP}:Membership.on_tick",
            "all(raft.is_caught_up(learner.server_id) for learner in learners)",
            "learners",
        ),
    ),
    bug(
        "removes voters though too few of the others answer",
        "a change must not leave a cluster without a majority",
        Edit(f"{_MEMBERSHIP}:Membership._change", "not has_quorum(target, answers)", "False"),
        world="reconfiguration",
    ),
    bug(
        "listens to members that were removed",
        "thesis §4.2.3: whoever is out disturbs nobody",
        Edit(
            "raftcache.raft.membership:may_take_part",
            "return is_newer or not configuration.voters",
            "return True or is_newer",
        ),
        world="reconfiguration",
    ),
    bug(
        "stands for election after it has learned that it was removed",
        "thesis §4.2.3",
        Edit(f"{_ADMISSION}:PeerRegistry._on_removed", "node.raft.retire()", "pass"),
        world="reconfiguration",
    ),
    bug(
        "takes what is meant for its former life",
        "a vote, an acknowledgement is one incarnation's",
        Edit(
            f"{_SERVER}:Server._refusal",
            "if frame.target != self.server_id:",
            'if frame.target.partition("#")[0] != self.info.node_id:',
        ),
        Edit(
            f"{_SERVER}:Server._take_message",
            "message.source == sender and message.target == self.server_id",
            "message.source == sender",
        ),
    ),
    bug(
        "lives a second life in memory as its former self",
        "what lived in memory ends with its process",
        Edit(
            "raftcache.storage.memory:take_identity",
            "write_identity(files, directory, used)",
            "_ = used",
        ),
    ),
    bug(
        "takes up a new life with what the former has left on disk",
        "an incarnation never takes over the state of another",
        Edit(
            "raftcache.storage.directory:_begin",
            "files.remove(join(directory, name))",
            'None if name.startswith("snapshot") else files.remove(join(directory, name))',
        ),
    ),
)
