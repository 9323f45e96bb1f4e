"""Follows each piece of advice, moves the site, fills the cache, and uses the site."""

import re
from contextlib import contextmanager

import pytest

from orchestrator.hosting.config.spec import REDIS_OFFSET
from tests.support.shell import SMALL_LOG, cluster_in
from tests.support.waiting import wait_until

from ..servers import Server
from .sites import (
    DAY,
    JOB,
    PAGE,
    apply_suggestion,
    dry_run,
    limit_memory,
    pages,
    printed,
    suggested_lines,
    warning_about,
)

pytestmark = pytest.mark.processes

CLUSTER = f"""\
nodes: 1
base_port: auto
{SMALL_LOG}
gateway:
  redis: auto
cache:
  max_bytes: 1MiB
  never_evict: [15]
  max_job_percent: 50
"""
EXPIRY = "EX", DAY
SEND_JOB = "RPUSH", "queue:mail", JOB + " " * len(PAGE)
SESSION = "SET", "session:1", PAGE, *EXPIRY


class Site:
    """A cluster whose file is in the current folder."""

    def __init__(self, shell, source):
        self.shell = shell
        self.source = source
        self.endpoint = shell.remembered()["nodes"][0]["client"]
        self._port = int(self.endpoint.rpartition(":")[2]) - 1 + REDIS_OFFSET

    def reset(self):
        (self.shell.folder / "cluster.yaml").write_text(CLUSTER)
        with Server(self._port) as gateway:
            gateway.run("FLUSHALL")

    def protect(self, entry):
        file = self.shell.folder / "cluster.yaml"
        file.write_text(file.read_text().replace("[15]", f'[15, "{entry}"]'))

    def await_gateways(self, count):
        def reported():
            return self.shell.document("status")["nodes"][0]["status"]["redis_gateways"]

        wait_until(lambda: reported() == count)

    @contextmanager
    def moved(self, *options):
        """Start the cluster with its file, import the keys, and yield a Redis connection."""
        self.shell.document("up")
        self.shell.document("import", self.source.url, *options)
        with Server(self._port) as gateway:
            yield gateway


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("cluster"), CLUSTER) as shell:
        yield shell


@pytest.fixture
def site(shell, source, monkeypatch):
    monkeypatch.chdir(shell.folder)
    site = Site(shell, source)
    site.reset()
    return site


def fill(gateway, database, *expiry):
    """Write twice as many pages as fit, and return how many were refused."""
    gateway.run(("SELECT", database))
    return sum(gateway.ask(*page) != b"+OK\r\n" for page in pages(70, *expiry, first=100))


def assert_jobs_work(gateway, database):
    gateway.run(("SELECT", database))
    assert gateway.ask(*SEND_JOB) == b":2\r\n"
    assert JOB.encode() in gateway.ask("LPOP", "queue:mail")


def advised_options(warning):
    return re.search(r"repeat the dry run with (--map-db \S+)", warning)[1].split()


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
def test_a_cache_without_times_to_live_keeps_accepting_pages(site, source, policy):
    limit_memory(source, policy)
    source.run(SEND_JOB, "SELECT 1", *pages(3))
    apply_suggestion(source.url)
    with site.moved() as gateway:
        assert fill(gateway, 1) == 0
        assert_jobs_work(gateway, 0)


@pytest.mark.parametrize(("policy", "max_bytes"), [("noeviction", "100mb"), ("allkeys-lru", 0)])
def test_keys_that_were_safe_stay(site, source, policy, max_bytes):
    limit_memory(source, policy, max_bytes)
    source.run(SESSION, ("SET", "unknown:job:1", PAGE, *EXPIRY))
    apply_suggestion(source.url)
    with site.moved() as gateway:
        assert fill(gateway, 0, *EXPIRY) > 0  # The warning has announced these refusals.
        assert gateway.ask("EXISTS", "session:1", "unknown:job:1") == b":2\r\n"


@pytest.mark.parametrize(
    ("policy", "advice"), [("noeviction", "could lose"), ("volatile-ttl", "no eviction policy")]
)
def test_sessions_with_a_protected_prefix_stay_beside_a_cache(site, source, policy, advice):
    limit_memory(source, policy)
    source.run(SESSION, *pages(3, *EXPIRY))
    assert "cache.never_evict" in warning_about(dry_run(source.url), advice)
    site.protect("redis/0/session:")
    with site.moved() as gateway:
        assert fill(gateway, 0, *EXPIRY) == 0
        assert gateway.ask("EXISTS", "session:1") == b":1\r\n"


@pytest.mark.parametrize("policy", ["volatile-lru", "noeviction"])
def test_jobs_are_accepted_after_the_cache_has_got_its_own_database(site, source, policy):
    limit_memory(source, policy)
    source.run(SEND_JOB, *pages(3, *EXPIRY))
    options = "--map-db", "0:15"
    assert "to another database" in warning_about(dry_run(source.url, *options), "both jobs and")
    source.run("SELECT 1", *pages(3, *EXPIRY), "SELECT 0", "DEL page:0 page:1 page:2")
    warnings = dry_run(source.url, *options)["warnings"]
    if policy == "noeviction":
        assert "If some of them are a cache, keep volatile-lru" in warnings.pop()
    assert warnings == []
    with site.moved(*options) as gateway:
        assert fill(gateway, 1, *EXPIRY) == 0
        assert_jobs_work(gateway, 15)


@pytest.mark.parametrize(("policy", "expiry"), [("volatile-lru", EXPIRY), ("allkeys-lru", ())])
def test_jobs_are_accepted_and_kept_in_the_database_of_a_cache(site, source, policy, expiry):
    limit_memory(source, policy)
    source.run(SEND_JOB, *pages(3, *expiry))
    report = dry_run(source.url, "--map-db", "0:15")
    options = advised_options(warning_about(report, "both jobs and"))
    apply_suggestion(source.url, *options)
    assert dry_run(source.url, *options)["changed_settings"] == []
    with site.moved(*options) as gateway:
        assert fill(gateway, 0, *expiry) == 0
        assert_jobs_work(gateway, 0)


def test_a_cache_is_moved_out_of_a_job_database(site, source):
    limit_memory(source, "volatile-lru")
    source.run("SELECT 15", *pages(3, *EXPIRY))
    options = advised_options(warning_about(dry_run(source.url), "never evicts"))
    assert dry_run(source.url, *options)["warnings"] == []
    with site.moved(*options) as gateway:
        assert fill(gateway, options[1].partition(":")[2], *EXPIRY) == 0


@pytest.mark.parametrize("policy", ["volatile-lru", "noeviction"])
def test_databases_that_only_the_mapping_mixes_are_separated(site, source, policy):
    limit_memory(source, policy)
    source.run(SEND_JOB, "SELECT 1", *pages(3, *EXPIRY))
    jobs = "--map-db", "0:15"
    warning = warning_about(dry_run(source.url, *jobs, "--map-db", "1:15"), "both jobs and")
    assert "keep both" not in warning
    options = *jobs, *advised_options(warning)
    assert "both jobs and" not in printed(source.url, *options)
    with site.moved(*options) as gateway:
        assert fill(gateway, 1, *EXPIRY) == 0
        assert_jobs_work(gateway, 15)


def test_a_cache_is_evicted_after_its_prefix_has_lost_its_protection(site, source):
    limit_memory(source, "volatile-lru")
    source.run(*pages(3, *EXPIRY))
    site.protect("redis/0/page:")
    site.shell.document("up")
    warning = warning_about(dry_run(source.url), "never evicts")
    assert "remove their prefix from cache.never_evict" in warning
    site.reset()
    assert dry_run(source.url)["warnings"] == []
    with site.moved() as gateway:
        assert fill(gateway, 0, *EXPIRY) == 0


@pytest.mark.parametrize("has_jobs", [False, True])
def test_a_job_database_becomes_a_cache_if_no_database_is_free(site, source, has_jobs):
    limit_memory(source, "volatile-lru")
    for database in range(15):
        source.run(("SELECT", database), "SET counter 1")
    source.run("SELECT 15", *pages(3, *EXPIRY), *[SEND_JOB] * has_jobs)
    site.shell.document("up")
    assert warning_about(dry_run(source.url), "database 15 removed from cache.never_evict")
    (site.shell.folder / "cluster.yaml").write_text(CLUSTER.replace("[15]", "[]"))
    apply_suggestion(source.url)
    with site.moved() as gateway:
        assert fill(gateway, 15, *EXPIRY) == 0
        if has_jobs:
            assert_jobs_work(gateway, 15)


def test_jobs_are_accepted_after_the_advice_of_status_for_a_shared_database(site, source):
    def warnings():
        return site.shell.document("status")["assessment"]["warnings"]

    source.run(SEND_JOB, *pages(3, *EXPIRY))
    with site.moved() as gateway:
        assert warnings() == []
        assert fill(gateway, 0, *EXPIRY) == 0
        [warning] = warnings()
        assert "never_evict: " not in warning
        database = re.search(r"Move the jobs to database (\d+)", warning)[1]
        gateway.run("LPOP queue:mail", ("SELECT", database), SEND_JOB)
        assert warnings() == []
        assert fill(gateway, 0, *EXPIRY) == 0
        assert_jobs_work(gateway, database)


def test_the_jobs_of_an_unknown_system_stay_in_a_job_database(site, source):
    limit_memory(source, "allkeys-lru")
    source.run("XGROUP CREATE events g 0 MKSTREAM", "XREADGROUP GROUP g c STREAMS events >")
    source.run("RPUSH work a b", "BLPOP work 1", "SELECT 1", *pages(3))
    assert "--map-db" in warning_about(dry_run(source.url), "wait in BLPOP and XREADGROUP")
    options = "--map-db", "0:15"
    apply_suggestion(source.url, *options)
    assert dry_run(source.url, *options)["warnings"] == []
    with site.moved(*options) as gateway:
        assert fill(gateway, 1) == 0
        gateway.run("SELECT 15")
        assert gateway.ask("LPOP", "work") == b"$1\r\nb\r\n"


def test_long_scripts_and_transactions_work_with_their_keys_and_a_long_timeout(site, source):
    limit_memory(source, "volatile-lru")
    keys = [f"token:{number}" for number in range(1_200)]
    text = "for _, key in ipairs(KEYS) do redis.call('HINCRBY', key, 'n', 1) end return #KEYS"
    script = "EVAL", text, len(keys), *keys
    transaction = ["MULTI", *(("HINCRBY", key, "n", 1) for key in keys), "EXEC"]
    source.run(*[script, *transaction] * 5)
    report = dry_run(source.url)
    assert "Pass all keys in KEYS" in warning_about(report, "scripts seem")
    assert "Raise the timeout" in warning_about(report, "transactions seem")
    with site.moved() as gateway:
        assert fill(gateway, 0, *EXPIRY) == 0
        gateway.run(script, *transaction)
        assert gateway.ask("HGET", keys[-1], "n") == b"$2\r\n12\r\n"


def test_endpoints_are_compared_with_the_settings_of_the_running_nodes(site, source):
    site.shell.document("up")
    limit_memory(source, "allkeys-lru")
    source.run(*pages(40))
    options = "--endpoints", site.endpoint
    site.await_gateways(1)
    report = dry_run(source.url, *options, code=1)
    assert report["changed_settings"] == ["cache.max_bytes", "cache.eviction"]
    assert "gateway" not in str(report["unchecked"])
    lines = suggested_lines(printed(source.url, *options))
    assert lines == ["cache:", "  max_bytes: 3MiB", "  eviction: allkeys-lru"]
    apply_suggestion(source.url)
    site.shell.document("up")
    assert dry_run(source.url, *options)["warnings"] == []


def test_a_running_gateway_counts_even_if_the_file_has_none(site, source):
    (site.shell.folder / "cluster.yaml").write_text(CLUSTER.replace("redis: auto", ""))
    site.await_gateways(1)
    limit_memory(source, "volatile-lru")
    assert dry_run(source.url)["changed_settings"] == []


def test_nodes_without_a_gateway_cause_a_warning(source, tmp_path):
    limit_memory(source, "volatile-lru")
    with cluster_in(tmp_path, CLUSTER.replace("redis: auto", "")) as shell:
        site = Site(shell, source)
        site.await_gateways(0)
        report = dry_run(source.url, "--endpoints", site.endpoint)
    assert "gateway --redis" in warning_about(report, "no Redis gateway")
