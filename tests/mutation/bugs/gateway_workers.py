"""Seeded bugs in the treatment of workers when memory is full."""

from ..bug import Edit, bug, in_gateway

GATEWAY_WORKER_BUGS = (
    bug(
        "refuses a worker's write when the reserve is used up",
        "a write of a worker never gets `OOM`",
        in_gateway(
            "jobs.job_writes:JobWrites.on_refused", "_is_of_worker(caller.worker, writes)", "False"
        ),
    ),
    bug(
        "refuses a worker's large transaction",
        "a write of a worker never gets `OOM`",
        in_gateway("chunking.large_transactions:run", "not transaction.is_of_worker", "True"),
    ),
    bug(
        "trusts the sender that a payload names",
        "the text of a payload alone never grants the reserve",
        in_gateway(
            "jobs.job_writes:JobWrites.kind_of",
            "self._worker_ids.is_named_in(write.key)",
            "b'parent_id' in write.key.element",
        ),
    ),
    bug(
        "takes a client that waits for a reply for a worker",
        "producers are refused first",
        in_gateway(
            "jobs.job_writes:JobWrites.note_blocking_pop",
            "not all(map(self._has_replies, keys))",
            "True",
        ),
    ),
    bug(
        "forgets the due jobs that a scheduler has taken",
        "a write of a worker never gets `OOM`",
        in_gateway("jobs.job_writes:JobWrites.note_script_reply", "encode(reply, 2)", "b''"),
    ),
    bug(
        "grants workers another reserve after each restart",
        "the reserve of workers is bounded",
        Edit("raftcache.node.memory.job_reserve:JobReserve._take_over", "self._read()", "None"),
    ),
    bug(
        "keeps the keys of a waiting write reserved",
        "a waiting worker does not keep others from freeing memory",
        in_gateway("backend.reservations:Reservation.covers", "self._is_suspended", "False"),
    ),
)
