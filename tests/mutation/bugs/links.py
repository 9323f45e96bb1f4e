"""Mistakes in leadership transfers and in fault injection."""

from ..bug import Edit, bug

_TRANSFER = "raftcache.raft.transfer"
_FAULTS = "raftcache.transport.fault_injection"

LINK_BUGS = (
    bug(
        "takes proposals while it hands over",
        "thesis §3.10: the target must come to the end of the log",
        Edit(
            "raftcache.raft.core:Raft.accepts_proposals",
            "self.state.transfer_target is None",
            "True",
        ),
    ),
    bug(
        "obeys an order to campaign of an earlier term",
        "§5.1: what is of an older term is stale",
        Edit(
            "raftcache.raft.core:Raft.step",
            "if message.term < state.current_term:",
            "if message.term < state.current_term and not isinstance(message, TimeoutNow):",
        ),
        Edit(
            f"{_TRANSFER}:handle_timeout_now",
            'assert message.term == state.current_term, "terms are settled first"',
            "pass",
        ),
        world="reconfiguration",
    ),
    bug(
        "orders a target into the election that has lost its vote",
        "thesis §3.10: only a voter can lead",
        Edit(f"{_TRANSFER}:best_target", "state.configuration.is_voter(peer)", "True"),
        Edit(
            f"{_TRANSFER}:start",
            'assert state.configuration.is_voter(target), "only a voter can lead"',
            "pass",
        ),
        world="reconfiguration",
    ),
    bug(
        "calls a transfer done whoever leads then",
        "who asked is told how it ended",
        Edit(
            "raftcache.node.leadership.transfer:Transfers.update",
            "if state.leader_id == target:",
            "if state.leader_id:",
        ),
        world="reconfiguration",
    ),
    bug(
        "cuts both directions of a link where one was asked for",
        "a fault does what it says and no more",
        Edit(
            f"{_FAULTS}:LinkFaults.replace",
            '(rule.peer, rule.direction == "in")',
            "(rule.peer, True)",
        ),
        Edit(
            f"{_FAULTS}:LinkFaults._pass",
            "self._by_direction.get((name_of(peer), incoming), ())",
            "self._by_direction.get((name_of(peer), True), ())",
        ),
    ),
    bug(
        "lets a rule for one type of message strike the whole frame",
        "faults are per Raft message",
        Edit(f"{_FAULTS}:LinkFaults._pass", "if any(rule.types for rule in rules):", "if False:"),
    ),
    bug(
        "holds frames back after the links are healed",
        "healed is healed: nothing stale stays behind",
        Edit(f"{_FAULTS}:LinkFaults.replace", "if not self.rules:", "if False:"),
    ),
    bug(
        "holds back whatever comes, however much",
        "every queue has a bound",
        Edit(
            f"{_FAULTS}:LinkFaults._delay",
            "if too_many or self._held_bytes + len(frame) > HELD_BYTES_MAX:",
            "if too_many and not frame:",
        ),
    ),
)
