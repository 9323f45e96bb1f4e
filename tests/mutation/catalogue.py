"""All planted bugs, in the order of the report."""

from collections.abc import Sequence
from dataclasses import replace

from orchestrator.verification.simulation.run import SWARM

from .bug import Bug
from .bugs.bounds import BOUND_BUGS
from .bugs.collections import COLLECTION_BUGS
from .bugs.conditions import CONDITION_BUGS
from .bugs.consumer_groups import CONSUMER_GROUP_BUGS
from .bugs.detection import DETECTION_BUGS
from .bugs.elections import ELECTION_BUGS
from .bugs.gateway_delivery import GATEWAY_DELIVERY_BUGS
from .bugs.gateway_jobs import GATEWAY_JOB_BUGS
from .bugs.gateway_retries import GATEWAY_RETRY_BUGS
from .bugs.gateway_transactions import GATEWAY_TRANSACTION_BUGS
from .bugs.gateway_workers import GATEWAY_WORKER_BUGS
from .bugs.identity import IDENTITY_BUGS
from .bugs.jobs import JOB_BUGS
from .bugs.large_transactions import LARGE_TRANSACTION_BUGS
from .bugs.leases import LEASE_BUGS
from .bugs.links import LINK_BUGS
from .bugs.load import LOAD_BUGS
from .bugs.membership import MEMBERSHIP_BUGS
from .bugs.memory import MEMORY_BUGS
from .bugs.node import NODE_BUGS
from .bugs.reads import READ_BUGS
from .bugs.replication import REPLICATION_BUGS
from .bugs.retries import RETRY_BUGS
from .bugs.scripts import SCRIPT_BUGS
from .bugs.sessions import SESSION_BUGS
from .bugs.simulator import SIMULATOR_BUGS
from .bugs.storage import STORAGE_BUGS
from .bugs.store import STORE_BUGS
from .bugs.time import TIME_BUGS
from .bugs.waiting import WAITING_BUGS
from .bugs.watches import WATCH_BUGS


def _in(world: str, bugs: Sequence[Bug]) -> Sequence[Bug]:
    """Return the bugs; those without a profile of their own get this one."""
    return [replace(bug, world=world) if bug.world == SWARM else bug for bug in bugs]


def _with_gateways(bugs: Sequence[Bug]) -> Sequence[Bug]:
    """Return the bugs; those in the simulated parts of the gateway get the profile that runs it."""
    return [
        replace(bug, world="gateways") if bug.area == "gateway" and bug.is_simulated else bug
        for bug in bugs
    ]


BUGS: Sequence[Bug] = (
    *ELECTION_BUGS,
    *REPLICATION_BUGS,
    *MEMBERSHIP_BUGS,
    *STORAGE_BUGS,
    *STORE_BUGS,
    *MEMORY_BUGS,
    *NODE_BUGS,
    *LOAD_BUGS,
    *DETECTION_BUGS,
    *READ_BUGS,
    *TIME_BUGS,
    *IDENTITY_BUGS,
    *LINK_BUGS,
    *_in("read_lease", LEASE_BUGS),
    *_in("sessions", SESSION_BUGS),
    *_in("sessions", CONDITION_BUGS),
    *_in("jobs", JOB_BUGS),
    *_in("scripts", SCRIPT_BUGS),
    *_in("transactions", LARGE_TRANSACTION_BUGS),
    *_in("collections", COLLECTION_BUGS),
    *_in("consumer_groups", CONSUMER_GROUP_BUGS),
    *_in("watch", WATCH_BUGS),
    *_in("overload", RETRY_BUGS),
    *_in("bounded", BOUND_BUGS),
    *_with_gateways(GATEWAY_RETRY_BUGS),
    *_with_gateways(GATEWAY_DELIVERY_BUGS),
    *_with_gateways(GATEWAY_TRANSACTION_BUGS),
    *_with_gateways(WAITING_BUGS),
    *_with_gateways(GATEWAY_WORKER_BUGS),
    *_with_gateways(GATEWAY_JOB_BUGS),
    *SIMULATOR_BUGS,
)


def bug_named(name: str) -> Bug:
    """Return the bug of this name.

    Raises:
        KeyError: there is none.
    """
    return {bug.name: bug for bug in BUGS}[name]
