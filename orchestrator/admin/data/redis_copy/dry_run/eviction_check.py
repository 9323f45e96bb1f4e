"""Compares what Redis and a cluster do with each kind of key when their memory is full."""

import re
from collections.abc import Callable
from typing import Final, TypeVar

from msgspec.structs import replace

from raftcache.common.formats.redis_databases import job_databases_of
from raftcache.job_systems.names import SAFE_IN_OUTAGES, seems_to_be_cache
from raftcache.limits import NEVER_EVICT_PATTERN, NEVER_EVICT_PREFIXES_MAX
from raftcache.operations import REDIS_PREFIXES
from raftcache.settings import LimitSettings

from ..findings import Findings, Problem
from .policies import RedisPolicy, Scope, scope_of
from .survey import Amount, KeyKind, Survey, total_of

Settings = TypeVar("Settings", bound=LimitSettings)

CANNOT_EVICT: Final = Problem(
    "cannot_evict",
    "Redis has had to evict keys, and the cluster could not evict most of the same data, so it "
    "would refuse writes",
)
_MOVE_CACHE: Final = "move the cache and its keys to another database of Redis"


class EvictionCheck:
    """Warns about each difference, and finds the settings that come closest to Redis.

    ``policy`` is None if the policy of Redis is unknown. Database numbers refer to the cluster.
    """

    def __init__(
        self,
        settings: LimitSettings,
        policy: RedisPolicy | None,
        survey: Survey,
        findings: Findings,
    ) -> None:
        self._settings = settings
        self._policy = policy
        self._survey = survey
        self._findings = findings
        self._amounts = survey.count_kinds()
        self._job_databases = set(job_databases_of(settings.never_evict))
        self._mixed = {database for database in survey.job_systems if self._has_cache(database)}
        self._new_job_databases = survey.job_systems.keys() - self._job_databases
        if policy is None or policy.scope is not Scope.NONE:
            self._new_job_databases -= self._mixed  # Their cache must stay evictable.
        self._cache_databases = survey.memory.keys() - self._job_databases - self._new_job_databases

    def report(self) -> None:
        """Add the differences to the findings."""
        for database in sorted(self._new_job_databases - self._mixed):
            if dangers := " or ".join(self._dangers(database)):
                self._findings.warn(
                    f"database {database} seems to hold jobs, but is not in cache.never_evict, so "
                    f"{dangers} can lose jobs or results. Add it there, or move it to a job "
                    "database with --map-db"
                )
        for database in sorted(self._mixed):
            self._report_mixed(database)
        if self._policy_matters:
            self._report_policy()
        self._report_protected_cache()

    def suggest(self, settings: Settings) -> Settings:
        """Return the settings with the policy of Redis, and with all jobs protected."""
        prefixes = {REDIS_PREFIXES[database].decode() for database in self._new_job_databases}
        prefixes |= {*settings.never_evict, *self._job_prefixes()}
        settings = replace(settings, never_evict=tuple(sorted(prefixes)))
        if self._policy is not None and self._policy_matters:
            return replace(settings, eviction=self._policy.closest)
        return settings

    def _dangers(self, database: int) -> list[str]:
        """Return what can lose the jobs of a cache database, with the present settings."""
        evicts = self._settings.eviction != "none" and self._unprotected_jobs(database)
        waits = SAFE_IN_OUTAGES.issuperset(self._survey.job_systems[database])
        return ["an eviction"] * bool(evicts) + ["a short outage"] * (not waits)

    @property
    def _policy_matters(self) -> bool:
        """Whether keys would be outside the job databases. An empty server leaves that open."""
        return bool(self._cache_databases) or not self._amounts

    def _report_policy(self) -> None:
        policy, present = self._policy, self._settings.eviction
        if policy is None:
            self._report_newly_evictable()
            self._report_perhaps_no_longer_evictable()
        elif scope_of(present) > policy.scope:
            self._report_newly_evictable()
        elif scope_of(present) < policy.scope:
            self._report_no_longer_evictable(policy)
        elif present != policy.closest:
            self._findings.warn(
                f"{policy}, and {present} evicts the same keys in another order. Set "
                f"cache.eviction to {policy.closest}"
            )
        if policy is not None and policy.scope is not Scope.NONE and policy.name != policy.closest:
            self._findings.warn(
                f"Raft Cache has no eviction policy {policy.name}. {policy.closest} may evict the "
                "same keys, but begins with the least recently used keys, whatever their time to "
                "live. Add the prefixes of keys that must stay to cache.never_evict"
            )

    def _report_newly_evictable(self) -> None:
        policy, present = self._policy, self._settings.eviction
        if (scope := scope_of(present)) is Scope.NONE:
            return
        at_source = Scope.NONE if policy is None else policy.scope
        exposed = self._total(
            lambda kind: (
                not kind.is_protected
                and scope.includes(expires=kind.expires)
                and not at_source.includes(expires=kind.expires)
            )
        )
        closest = "none" if policy is None else policy.closest
        self._findings.warn(
            f"{policy or 'the policy of Redis is unknown'}, but the cluster evicts {scope} "
            f"({present}). A full cache could lose {_with_future_keys(exposed)}, including any "
            f"sessions, locks and jobs. To keep them, set cache.eviction to {closest}; a full "
            "cache may then refuse all new data, including jobs. If some of them are a cache, "
            f"keep {present}, and add the other keys to cache.never_evict: {self._example_prefix} "
            "protects the names that begin with NAME in that database"
        )

    @property
    def _example_prefix(self) -> str:
        return f"{REDIS_PREFIXES[min(self._cache_databases, default=0)].decode()}NAME"

    def _cache_outside_policy(self) -> Amount:
        """Return the unprotected cache that the present policy does not evict."""
        scope = scope_of(self._settings.eviction)
        return self._total(
            lambda kind: (
                self._is_cache(kind)
                and not kind.is_protected
                and not scope.includes(expires=kind.expires)
            )
        )

    def _report_perhaps_no_longer_evictable(self) -> None:
        kept = self._cache_outside_policy()
        if seems_to_be_cache(kept.keys, kept.size_bytes):
            self._findings.warn(
                f"the cluster would keep {kept} until it is full, and then refuse writes. Find out "
                "the maxmemory-policy of Redis. If it is allkeys-lru or another policy that evicts "
                "these keys, use the same policy as cache.eviction"
            )

    def _report_no_longer_evictable(self, policy: RedisPolicy) -> None:
        present = self._settings.eviction
        kept = self._cache_outside_policy()
        self._findings.warn(
            f"{policy}, but the cluster evicts {scope_of(present)} ({present}). It would keep "
            f"{_with_future_keys(kept)} until it is full, and then refuse writes. Set "
            f"cache.eviction to {policy.closest}, which also applies to the cluster's other keys"
        )
        self._fail_if_needed_for_eviction(kept, b"cache.eviction")

    def _report_mixed(self, database: int) -> None:
        cache = self._cache_of(database)
        found = f"database {database} holds both jobs and what seems to be a cache: {cache}"
        split = self._advice_to_split(database)
        if database in self._cache_databases:
            if dangers := " or ".join(self._dangers(database)):
                self._findings.warn(
                    f"{found}. It must not become a job database, or the cache would fill the "
                    f"memory of the jobs. But {dangers} can lose jobs or results there. To prevent "
                    f"that, {split}. {self._describe_protection(database)}"
                )
            return
        consequence = (
            "Nothing is evicted from a job database, so the cache can fill the memory of the jobs "
            f"({self._settings.max_job_percent}% of cache.max_bytes), and new jobs are then refused"
        )
        if self._policy is not None and self._policy.scope is Scope.NONE:
            need = "" if database in self._job_databases else ". A job database would keep both"
            self._findings.warn(f"{found}{need}. {consequence}. To prevent that, {split}")
            return
        advice = f"To prevent that, {split}"
        if self._shares_source(database):
            advice += f". Or keep both in a cache database: {self._advice_to_map(database)}"
        self._findings.warn(f"{found}. {consequence}. {advice}")
        self._fail_if_needed_for_eviction(cache, b"database %d" % database)

    def _shares_source(self, database: int) -> bool:
        """Return whether the jobs and the cache are in the same database of Redis."""
        return not self._cache_sources(database).isdisjoint(
            kind.source
            for kind in self._amounts
            if kind.destination == database and kind.belongs_to_jobs
        )

    def _advice_to_split(self, database: int) -> str:
        """Return how to get the jobs and the cache into different databases."""
        if self._shares_source(database):
            return f"{_MOVE_CACHE}, and repeat the dry run"
        if self._free_databases:
            return self._advice_to_map(database)
        return "give their databases different destinations with --map-db"

    @property
    def _free_databases(self) -> list[int]:
        taken = self._job_databases | self._survey.memory.keys()
        return [number for number in range(len(REDIS_PREFIXES)) if number not in taken]

    def _advice_to_map(self, database: int) -> str:
        """Return how to put the cache of a database into a cache database."""
        if not (free := self._free_databases):
            return f"repeat the dry run with database {database} removed from cache.never_evict"
        sources = sorted(self._cache_sources(database))
        options = " ".join(f"--map-db {one}:{one if one in free else free[0]}" for one in sources)
        replaced = " ".join(f"--map-db {one}:{database}" for one in sources if one != database)
        return f"repeat the dry run with {options}" + (
            f" instead of {replaced}" if replaced else ""
        )

    def _describe_protection(self, database: int) -> str:
        suggested = tuple(map(str.encode, self._job_prefixes()))
        if all(prefix.startswith(suggested) for prefix in self._unprotected_jobs(database)):
            return "Against eviction, the prefixes of the jobs in cache.never_evict are enough"
        return "Jobs can be evicted, because cache.never_evict can't list all their prefixes"

    def _job_prefixes(self) -> list[str]:
        """Return the missing prefixes of the jobs in cache databases that the setting can take."""
        missing = [
            prefix.decode(errors="replace")
            for database in sorted(self._mixed & self._cache_databases)
            for prefix in self._unprotected_jobs(database)
        ]
        taken = len(self._settings.never_evict) + len(self._new_job_databases)
        valid = [prefix for prefix in missing if re.fullmatch(NEVER_EVICT_PATTERN, prefix)]
        return valid[: max(0, NEVER_EVICT_PREFIXES_MAX - taken)]

    def _unprotected_jobs(self, database: int) -> list[bytes]:
        names = self._survey.job_names[database]
        prefixes = [REDIS_PREFIXES[database] + prefix for prefix in names.prefixes]
        return [one for one in prefixes if not one.startswith(self._settings.protected_prefixes)]

    def _report_protected_cache(self) -> None:
        """Warn about the other keys that may be a cache, and that no policy evicts here."""
        evicts_nothing = self._policy is not None and self._policy.scope is Scope.NONE
        for database in sorted(self._survey.memory.keys() - (self._mixed - self._cache_databases)):
            is_job_database = database in self._job_databases
            # Keys that Redis keeps too still matter if they take the memory of the jobs.
            if evicts_nothing and not (is_job_database and self._has_cache(database)):
                continue
            kept = self._cache_of(database, only_protected=True)
            if not kept.keys:
                continue
            if is_job_database:
                remedy = (
                    f"{self._advice_to_map(database)} (or, if they are beside jobs, {_MOVE_CACHE})"
                )
            else:
                remedy = "remove their prefix from cache.never_evict, or ~pinned from their names"
            self._findings.warn(
                f"database {database} has {kept} that the cluster never evicts, so it refuses "
                f"writes when they fill its memory. If they are a cache, {remedy}"
            )

    def _fail_if_needed_for_eviction(self, kept: Amount, subject: bytes) -> None:
        """Report a problem if the site is known to depend on the eviction of these keys."""
        has_evicted = self._policy is not None and self._policy.has_evicted
        if has_evicted and 2 * kept.size_bytes > self._total(self._is_cache).size_bytes:
            self._findings.add(CANNOT_EVICT, None, subject, str(kept))

    def _has_cache(self, database: int) -> bool:
        cache = self._cache_of(database)
        return seems_to_be_cache(cache.keys, cache.size_bytes)

    def _cache_of(self, database: int, *, only_protected: bool = False) -> Amount:
        return self._total(
            lambda kind: (
                kind.destination == database
                and self._is_cache(kind)
                and (kind.is_protected or not only_protected)
            )
        )

    def _cache_sources(self, database: int) -> set[int]:
        kinds = filter(self._is_cache, self._amounts)
        return {kind.source for kind in kinds if kind.destination == database}

    def _is_cache(self, kind: KeyKind) -> bool:
        """Return whether a key is no job, and expires or is a value that Redis may evict."""
        evicts_all = self._policy is None or self._policy.scope is Scope.ALL_KEYS
        return not kind.belongs_to_jobs and (kind.expires or (evicts_all and kind.is_value))

    def _total(self, is_counted: Callable[[KeyKind], bool]) -> Amount:
        return total_of(amount for kind, amount in self._amounts.items() if is_counted(kind))


def _with_future_keys(amount: Amount) -> str:
    return f"{amount} and future keys" if amount.keys else "future keys"
