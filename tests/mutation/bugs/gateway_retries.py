"""Seeded bugs in the retries of the Redis gateway."""

from ..bug import bug, in_gateway

GATEWAY_RETRY_BUGS = (
    bug(
        "retries a write with an unknown outcome like a read",
        "a write is applied at most once",
        in_gateway("commands.error_replies:is_unavailable", "not writes", "True"),
    ),
    bug(
        "retries a transaction of a job database after any error",
        "a write is applied at most once",
        in_gateway("backend.backend:Backend._retry", "has_writes(entry.operations)", "False"),
    ),
    bug(
        "retries a large transaction as if it were a read",
        "a write is applied at most once",
        in_gateway(
            "backend.backend:Backend.request",
            "self.quorum.retry(attempt, context, writes=writes)",
            "self.quorum.retry(attempt, context)",
        ),
    ),
    bug(
        "resends the commands of a pipeline singly after any error",
        "a write is applied at most once",
        in_gateway("execution.pipeline:Pipeline._on_outcome", "PARTIAL_REFUSALS", "RequestError"),
    ),
    bug(
        "splits and resends a shared request after any error",
        "a write is applied at most once",
        in_gateway(
            "backend.command_queue:CommandQueue._recover", "PARTIAL_REFUSALS", "RequestError"
        ),
    ),
    bug(
        "retries a write whose result had no room in the reply",
        "a write is applied at most once",
        in_gateway("backend.command_queue:CommandQueue._must_retry", "not self._writes", "True"),
    ),
    bug(
        "gives up a sent write of a job database at its deadline",
        "a command in a job database waits through an outage",
        in_gateway("backend.backend:Backend._send_once", "context.waits.for_quorum", "False"),
    ),
    bug(
        "sends a lone write of a job database on the path that cannot wait",
        "a command in a job database waits through an outage",
        in_gateway(
            "backend.backend:Backend.send_now", "partial(self.quorum.extend, context)", "None"
        ),
    ),
    bug(
        "retries a failing write for ever although the cluster answers",
        "other writes wait behind a write, so it must end",
        in_gateway("backend.deadline:Deadline.extend", "self.extensions <= EXTENSIONS_MAX", "True"),
    ),
    bug(
        "sends new writes of a job database during an outage",
        "an unsent write of a client that has left is dropped",
        in_gateway(
            "backend.backend:Backend._attempt", "self.quorum.defers(entry.context)", "False"
        ),
    ),
    bug(
        "sends a large transaction of a job database during an outage",
        "an unsent write of a client that has left is dropped",
        in_gateway("backend.backend:Backend.request", "self.quorum.defers(context)", "False"),
    ),
    bug(
        "retries the commands of a client that has left during an outage",
        "an unsent write of a client that has left is dropped",
        in_gateway(
            "backend.context:CommandContext.extend",
            "self.waits_through_outage",
            "bool(self.callers)",
        ),
    ),
    bug(
        "sends a queued pop of a client that has given up",
        "an unsent pop of a client that has left is dropped",
        in_gateway(
            "backend.command_queue:CommandQueue._drops",
            "context.waits_through_outage",
            "True",
        ),
    ),
    bug(
        "applies the whole limit of a read to each of its chunks",
        "a read in chunks returns what a single reply would",
        in_gateway("chunking.element_reads:_rest_of", "action.limit - count", "action.limit"),
    ),
)
