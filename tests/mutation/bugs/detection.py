"""Mistakes in detecting a dead leader, and in the early elections that follow."""

from ..bug import Edit, bug

_DETECTION = "raftcache.raft.early_election"
_ROLES = "raftcache.raft.roles"
_DISCONNECTS = "raftcache.transport.disconnect_detector"

DETECTION_BUGS = (
    bug(
        "takes a leader that is heard again for gone still",
        "thesis §4.2.3: a message of the leader restores stickiness",
        Edit(f"{_ROLES}:follow_leader", "state.early.clear()", "pass"),
    ),
    bug(
        "sticks to a leader whose process is gone",
        "thesis §4.2.3: stickiness is for leaders that live",
        Edit(f"{_DETECTION}:on_disconnected", "roles.lose_leader(state)", "pass"),
    ),
    bug(
        "takes the end of any process for its leader's",
        "who is gone is no matter unless it leads",
        Edit(
            f"{_DETECTION}:on_disconnected",
            "state.leader_id == server_id",
            "state.leader_id is not None",
        ),
    ),
    bug(
        "stands for election early though it has no vote",
        "thesis §4.2.1: only voters stand for election",
        Edit(f"{_DETECTION}:_may_campaign", "state.is_electable()", "True"),
    ),
    bug(
        "asks on for an early election that it has given up",
        "whoever follows asks nobody",
        Edit(f"{_ROLES}:become_follower", "state.early.under_way = False", "pass"),
    ),
    bug(
        "asks around without end because one leader has died",
        "one early campaign for each leader and term",
        Edit(
            f"{_DETECTION}:_may_campaign",
            "state.early.last != (leader, state.current_term)",
            "True",
        ),
    ),
    bug(
        "lets two candidates split the votes",
        "§5.2: of two that ask at once, one gives way",
        Edit(
            "raftcache.raft.election:give_way",
            "if equal and state.server_id < message.source:",
            "if True:",
        ),
    ),
    bug(
        "takes `I still hear it` for a refusal",
        "who does not know yet is asked again",
        Edit(
            "raftcache.raft.election:handle_pre_vote_response",
            "if message.hears_leader and state.early.under_way:",
            "if False:",
        ),
    ),
    bug(
        "takes a connection that was reset for a death",
        "only a refusal says that nobody listens",
        Edit(
            f"{_DISCONNECTS}:DisconnectWatch._is_refused_now",
            "return code == errno.ECONNREFUSED",
            "return True",
        ),
        Edit(
            f"{_DISCONNECTS}:DisconnectWatch._probe",
            "return code == errno.ECONNREFUSED",
            "return True",
        ),
    ),
)
