"""Seeded bugs in the blocking pops and pub/sub messages of the Redis gateway."""

from ..bug import Edit, bug, in_gateway

GATEWAY_DELIVERY_BUGS = (
    bug(
        "requeues an element that was delivered",
        "an element is delivered once",
        in_gateway(
            "blocking.unacknowledged:UnacknowledgedPops.resolve",
            "_Action.ACKNOWLEDGE",
            "_Action.REQUEUE",
        ),
    ),
    bug(
        "requeues elements in the order of their pops",
        "requeued elements return to their place",
        in_gateway(
            "blocking.unacknowledged:UnacknowledgedPops._resolve_all",
            "sorted(ready, reverse=True)",
            "sorted(ready)",
        ),
    ),
    bug(
        "acknowledges the element of a pop whose reply was lost",
        "an element that no client has got is requeued",
        in_gateway("blocking.unacknowledged:UnacknowledgedPops.undo", "False", "True"),
    ),
    bug(
        "acknowledges an element whose reply is still buffered below TLS",
        "an element that no client has got is requeued",
        Edit(
            "raftcache.gateway.transports:buffered_output_bytes",
            "below_tls.get_write_buffer_size()",
            "0",
        ),
    ),
    bug(
        "retries a blocking move with an unknown outcome",
        "a write is applied at most once",
        in_gateway("blocking.waiters:Waiters._pop_once", "is_undone", 'error.applied != "no"'),
    ),
    bug(
        "reports a requeued pop to a worker as an error",
        "a command in a job database waits through an outage",
        in_gateway("blocking.waiters:Waiters._pop_once", "is_undone", "False"),
    ),
    bug(
        "pops from a later key although an earlier key has elements",
        "a blocking pop prefers its keys in their order",
        in_gateway("blocking.waiters:_plan_of_turn", "command.keys[:position]", "[]"),
    ),
    bug(
        "lets a pop on a busy key overtake a blocked command",
        "blocked commands are served in the order of their arrival",
        in_gateway("blocking.queues:Queues._busy_key_for", "other.is_popping", "True"),
    ),
    bug(
        "treats an emptied key as busy",
        "idle workers write nothing",
        in_gateway("blocking.busy_keys:BusyKeys.remember", "self._lengths.pop(key, None)", "pass"),
    ),
    bug(
        "moves an element for a client whose close was not read yet",
        "nothing is popped for a client that has left",
        in_gateway("blocking.waiters:Waiters._take_turn", "link.has_left()", "False"),
    ),
    bug(
        "delivers a message again when two polls overlap",
        "a subscriber gets each message once",
        in_gateway(
            "pubsub.channels:Channels._deliver_all",
            "(rev := _revision(change)) < watch.next_rev",
            "(rev := _revision(change)) < 0",
        ),
    ),
    bug(
        "confirms a subscription before earlier messages are delivered",
        "a subscriber gets only later messages",
        in_gateway("pubsub.channels:Channels._reach", "watch.next_rev < rev", "False"),
    ),
    bug(
        "keeps a subscriber connected that has missed messages",
        "a subscriber learns of a gap by the end of its connection",
        in_gateway("pubsub.channels:Channels._close", "subscriber.link.hang_up()", "pass"),
    ),
    bug(
        "confirms a subscription without the gateways that a new leader does not know",
        "every gateway counts a confirmed subscriber",
        in_gateway(
            "pubsub.exchange:SubscriberExchange._begin_epoch", "self._peers - listed", "set()"
        ),
    ),
    bug(
        "confirms a subscription that a new leader has not relayed",
        "every gateway counts a confirmed subscriber",
        in_gateway("pubsub.exchange:SubscriberExchange._relay", 'reply["epoch"]', "epoch"),
    ),
)
