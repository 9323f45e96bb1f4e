"""Mistakes with requests that are sent again: each adds to the load of an overloaded cluster."""

from ..bug import Edit, bug

_RULE = "a cluster recovers once the load ends"
_JOIN = "raftcache.node.retransmissions.writes:ProposedTable.join"
_ROUTING = "raftcache.client.requests.routing"

_FORGETS = Edit(
    "raftcache.node.retransmissions.writes:AppliedBatches.result",
    "if type(command) is not IdempotentBatch:",
    "if True:",
)
_DECODES_AGAIN = (
    _FORGETS,
    Edit(
        "raftcache.store.apply.exactly_once:execute_batch_once",
        "sessions.find_run(session, first_seq, command.digests, command.ack)",
        "None",
    ),
    Edit(
        "raftcache.store.state.reply_cache:RunReader.reply_to",
        "if run is not self._run:",
        "if True:",
    ),
)
_PROPOSES_AGAIN = (
    _FORGETS,
    Edit(_JOIN, "if group is not None and group.term == term:", "if False:"),
    Edit(_JOIN, "key in seen", "False"),
)
_IGNORES_SIZE = (
    Edit(
        "raftcache.client.requests.response_times:work_ms",
        'operations = fields.get("ops")',
        'operations = fields.get("ops")\nreturn 0.0',
    ),
)
_LEARNS_NOTHING = (
    Edit(
        f"{_ROUTING}:RoutedCall._learn",
        "if not troubled or was_slow:",
        "if not troubled and not self._silences:",
    ),
)
_LEAVES_THE_LEADER = (
    Edit(
        f"{_ROUTING}:Routing.on_silence",
        "if endpoint == self.leader and self._leader_answered_ms > sent_ms:",
        "if False:",
    ),
    Edit(
        f"{_ROUTING}:Routing.on_contact",
        "if health is not None and 0 < health.silences < SILENCES_MAX:",
        "if False:",
    ),
)

RETRY_BUGS = (
    bug("decodes all saved replies for each write of a repeated batch", _RULE, *_DECODES_AGAIN),
    bug("writes a repeated request to the log again", _RULE, *_PROPOSES_AGAIN),
    bug("gives a large request no more time than a small one", _RULE, *_IGNORES_SIZE),
    bug("learns nothing from an answer that came late", _RULE, *_LEARNS_NOTHING),
    bug("avoids a leader that was slow", _RULE, *_LEAVES_THE_LEADER),
    bug(
        "has all of these bugs of repeated requests",
        _RULE,
        *_DECODES_AGAIN,
        *_PROPOSES_AGAIN[1:],
        *_IGNORES_SIZE,
        *_LEARNS_NOTHING,
        *_LEAVES_THE_LEADER,
    ),
)
