"""Runs the checks of a dry run that need all keys, and collects their result."""

from typing import Generic, NamedTuple

from raftcache.common.formats.redis_databases import job_databases_of

from ..findings import Findings
from ..server import RedisServer
from .call_sizes import check_call_sizes
from .command_check import Statistics, check_blocking_pops, check_commands
from .eviction_check import EvictionCheck, Settings
from .notifications import check_notifications
from .policies import RedisPolicy, read_policy
from .size_check import check_memory, suggest_sizes
from .survey import Survey


class Prediction(NamedTuple, Generic[Settings]):
    """What a dry run has found, besides its problems and warnings."""

    survey: Survey
    policy: RedisPolicy | None
    """None if the eviction policy is unknown."""
    suggested: Settings


def predict(
    server: RedisServer,
    statistics: Statistics,
    survey: Survey,
    settings: Settings,
    findings: Findings,
) -> Prediction[Settings]:
    """Compare a server with a cluster that has these settings.

    Read ``statistics`` before the first key, and call this function after the last key.
    """
    check_commands(server, statistics, findings)
    check_notifications(server, findings)
    check_memory(settings, survey, findings)
    policy = read_policy(server, findings)
    eviction = EvictionCheck(settings, policy, survey, findings)
    eviction.report()
    job_systems = [system for systems in survey.job_systems.values() for system in systems]
    if not job_systems and survey.memory.keys().isdisjoint(job_databases_of(settings.never_evict)):
        check_blocking_pops(statistics.calls, findings)
    check_call_sizes(statistics, job_systems, findings)
    findings.could_not_check("options of commands that are newer than Redis 7.0")
    findings.could_not_check("the size of the largest transactions and scripts, and future values")
    findings.could_not_check("whether the cluster is fast enough for your load")
    return Prediction(survey, policy, suggest_sizes(eviction.suggest(settings), survey))
