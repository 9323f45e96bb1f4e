"""Mistakes in reads at followers (thesis §6.4)."""

from ..bug import Edit, bug

_FOLLOWER_READS = "raftcache.raft.read_index"

READ_BUGS = (
    bug(
        "takes an answer to its former life for its own",
        "an answer is about what was asked in this life",
        Edit(
            f"{_FOLLOWER_READS}:rule_ask_leader",
            "(1 << NUMBER_BITS | state.random.getrandbits(NUMBER_BITS)) << NUMBER_BITS",
            "1 << NUMBER_BITS",
        ),
    ),
    bug(
        "confirms a follower's read by a round that began before it",
        "thesis §6.4, step 2: the read index is taken after the read came in",
        Edit(
            f"{_FOLLOWER_READS}:handle_read_index",
            "state.follower_reads[message.source] = max(newest, message.number)",
            "(state.follower_reads_under_way if state.read_under_way else state.follower_reads)"
            "[message.source] = max(newest, message.number)",
        ),
    ),
    bug(
        "tells followers a read index without asking anybody",
        "thesis §6.4, step 3: a majority confirms that it still leads",
        Edit(
            f"{_FOLLOWER_READS}:handle_read_index",
            "state.follower_reads[message.source] = max(newest, message.number)",
            "state.messages.append(ReadIndexResponse(state.server_id, message.source, "
            "state.current_term, max(newest, message.number), state.commit_index))",
        ),
    ),
    bug(
        "answers a follower's read from what it has applied so far",
        "thesis §6.4, step 4: once the read index is applied",
        Edit(
            f"{_FOLLOWER_READS}:handle_read_index_response",
            "(message.read_index, contexts)",
            "(min(message.read_index, state.last_applied), contexts)",
        ),
    ),
    bug(
        "releases newer reads by the answer to an older question",
        "thesis §6.4: an answer holds for what came in before it was asked",
        Edit(
            f"{_FOLLOWER_READS}:handle_read_index_response",
            "number <= message.number",
            "number > 0",
        ),
    ),
    bug(
        "asks its leader about reads once and never again",
        "§5.5: what may be lost is repeated",
        Edit(
            f"{_FOLLOWER_READS}:on_tick",
            "requests.is_due = requests.ticks >= state.options.heartbeat_ticks",
            "pass",
        ),
    ),
)
