"""`import` and the keys that exist in the cluster, above all those of clients in job databases."""

import pytest

from orchestrator.admin.data.client import OneShotClient
from orchestrator.admin.data.redis_copy.job_guard import JobGuard
from orchestrator.errors import TryAgain
from raftcache.client import Client
from raftcache.common.formats.redis_databases import RECEIPTS_PREFIX
from tests.support.shell import cluster_in, run_here
from tests.support.waiting import BOUND_S, wait_until

from .servers import DAY_MS, LONG, Server, problems, running_redis

pytestmark = pytest.mark.processes

CLUSTER = """
nodes: 1
base_port: auto
limits: {value: 256KiB, request: 256KiB}
cache: {never_evict: [14, 15]}
gateway: {redis: auto}
"""
REQUEST_BYTES = 256 * 1024
TO_JOBS = "--map-db", "0:15"
WRITES = {
    "string": "APPEND string {}",
    "list": "RPUSH list {}",
    "hash": "HSET hash {} 1",
    "set": "SADD set {}",
    "zset": "ZADD zset 1 {}",
    "stream": "XADD stream * f {}",
}


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("jobs"), CLUSTER) as shell:
        yield shell


@pytest.fixture(autouse=True)
def cache(shell):
    with Client([shell.remembered()["nodes"][0]["client"]], timeout=BOUND_S) as cache:
        cache.delete_range("")
        yield cache


@pytest.fixture
def site(shell):
    """A Redis client of the cluster's job database."""
    with Server(int(shell.remembered()["redis"].rpartition(":")[2])) as site:
        site.run("SELECT 15")
        yield site


def write_each_type(server, element):
    server.run(*(write.format(element) for write in WRITES.values()))


def revisions(cache):
    return {item.key: item.mod_rev for item in cache.range("", keys_only=True).items}


def before_transaction(monkeypatch, number, action):
    """Run an action after the guard's check, just before the import sends a transaction."""
    send_once = OneShotClient.send_once
    sent = []

    def send(client, session, spec):
        if spec.op == "txn":
            sent.append(spec)
            if len(sent) == number:
                action()
        return send_once(client, session, spec)

    monkeypatch.setattr(OneShotClient, "send_once", send)


def interrupt():
    raise TryAgain("no node answered")


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
def test_keys_of_clients_stop_the_import_before_its_first_write(
    shell, source, site, cache, options
):
    source.run("SET page 1", "SELECT 1", "SET other 1")
    write_each_type(source, "old")
    write_each_type(site, "new")
    site.run("SET only-here 1")
    before = revisions(cache)

    report = shell.document("import", source.url, "--map-db", "1:15", *options, code=1)

    assert problems(report) == {"job_key_exists": sorted(WRITES)}
    assert (report["ok"], report["written"]) == (False, 0)
    assert revisions(cache) == before


def test_refusal_names_the_keys_and_both_remedies(shell, source, site):
    source.run("RPUSH queue:default job")
    site.run("RPUSH queue:default job")  # An equal job is still another job.

    code, out, _ = shell("import", source.url, *TO_JOBS)

    assert code == 1
    for text in ("database 15: queue:default", "Drain the old", "--force", "nothing was written"):
        assert text in " ".join(out.split())


def test_force_replaces_and_counts_the_keys_of_clients(shell, source, site):
    source.run("SET added 1")
    write_each_type(source, "old")
    write_each_type(site, "new")

    predicted = shell.document("import", source.url, *TO_JOBS, "--force", "--dry-run")
    report = shell.document("import", source.url, *TO_JOBS, "--force")

    assert any("--force would replace 6 keys" in text for text in predicted["warnings"])
    assert (report["written"], report["replaced"]) == (7, 6)
    assert "replaced 6 keys in job database 15" in report["warnings"][0]
    assert site.strings("LRANGE", "list", 0, -1) == [b"old"]
    assert shell.document("import", source.url, *TO_JOBS)["replaced"] == 7


@pytest.mark.parametrize(
    ("path", "options", "names"),
    [
        ("", (), []),
        ("", TO_JOBS, ["a:1", "b:1"]),
        ("", (*TO_JOBS, "--prefix", "a:"), ["a:1"]),
        ("", (*TO_JOBS, "--prefix", "redis/15/b"), ["b:1"]),
        ("", (*TO_JOBS, "--prefix", "redis/1/"), []),
        ("", (*TO_JOBS, "--map-db", "1:15"), ["a:1", "b:1", "c:1"]),
        ("", ("--map-db", "0:14"), []),
        ("/1", (), []),
        ("/1", ("--map-db", "1:15"), ["c:1"]),
    ],
)
def test_only_selected_keys_stop_the_import(shell, source, site, path, options, names):
    source.run("MSET a:1 old b:1 old", "SELECT 1", "SET c:1 old")
    site.run("MSET a:1 new b:1 new c:1 new")

    report = shell.document("import", source.url + path, *options, code=1 if names else 0)

    assert problems(report).get("job_key_exists", []) == names
    assert site.strings("MGET", "a:1", "b:1", "c:1") == [b"new"] * 3


def test_keys_of_other_databases_are_replaced_and_counted(shell, source, site, cache):
    write_each_type(source, "old")
    site.run("SELECT 0", "SET list new", "RPUSH string new")

    code, out, _ = shell("import", source.url)

    assert code == 0
    assert "; replaced 2 existing keys" in out
    assert "warning" not in out
    assert cache.count("redis/0/") == len(WRITES)


def test_import_replaces_its_own_keys_after_the_source_has_changed(shell, source, target, cache):
    source.fill()
    for _ in range(2):  # The receipts of the import that created a key stay too.
        shell.document("import", source.url, *TO_JOBS)
    source.run(
        "LPOP long-list", "RPUSH long-list new", "DEL set", "SET set string", "XADD stream * f 1"
    )

    report = shell.document("import", source.url, *TO_JOBS)

    assert report["replaced"] == report["written"] == 14
    # The number of receipts depends on the order in which Redis lists its keys.
    keys = cache.range("redis/15/", keys_only=True).items
    needed = {rev for key in keys for rev in (key.create_rev, key.mod_rev)}
    assert {receipt.mod_rev for receipt in cache.items(RECEIPTS_PREFIX)} == needed
    assert shell.document("export", target.url, "--map-db", "15:0")["warnings"] == []
    assert target.contents() == source.contents()


def test_repeated_import_shortens_queues_only_with_force(shell, source, site, cache):
    write_each_type(source, "first")
    write_each_type(source, "second")
    source.run(("RPUSH", "long", *range(LONG)), "RPUSH gone job", "RPUSH retyped job")
    shell.document("import", source.url, *TO_JOBS)
    source.run("FLUSHALL", ("RPUSH", "long", *range(LONG - 1)), "SADD retyped a b")
    write_each_type(source, "late")
    before = revisions(cache)

    for options in ((), ("--dry-run",)):
        report = shell.document("import", source.url, *TO_JOBS, *options, code=1)
        assert problems(report) == {
            "queue_shorter": ["list", "long", "retyped", "stream", "zset"],
            "keys_remain": ["gone"],
        }
    _, out, _ = shell("import", source.url, *TO_JOBS)

    assert "2 elements in the cluster, 1 at the source" in out
    assert "nothing was written" in out
    assert revisions(cache) == before
    shell.document("import", source.url, *TO_JOBS, "--force")
    assert site.strings("LRANGE", "list", 0, -1) == [b"late"]


def test_queue_that_shrinks_after_the_check_is_kept(shell, source, site, monkeypatch):
    source.run("RPUSH queue a b")
    shell.document("import", source.url, *TO_JOBS)
    conflicts = JobGuard.conflicts

    def check_and_pop(*arguments):
        yield from conflicts(*arguments)
        source.run("LPOP queue")

    monkeypatch.setattr(JobGuard, "conflicts", check_and_pop)
    report = shell.document("import", source.url, *TO_JOBS, code=1)

    assert problems(report) == {"queue_shrunk": ["queue"]}
    assert site.strings("LRANGE", "queue", 0, -1) == [b"a", b"b"]


def test_partly_imported_queue_may_be_shortened(shell, source, site, monkeypatch):
    source.run(("RPUSH", "queue", *range(LONG)))
    before_transaction(monkeypatch, 2, interrupt)
    shell.document("import", source.url, *TO_JOBS, code=2)
    source.run("LTRIM queue 0 0")

    assert shell.document("import", source.url, *TO_JOBS)["replaced"] == 1
    assert site.strings("LRANGE", "queue", 0, -1) == [b"0"]


def test_keys_that_clients_have_changed_since_an_import_stop_the_next(shell, source, site):
    write_each_type(source, "old")
    source.run("SET unchanged 1", "SET watched 1", "RPUSH popped a b")
    shell.document("import", source.url, *TO_JOBS)
    write_each_type(site, "new")
    site.run("LPOP popped", "GET unchanged", "WATCH watched")

    report = shell.document("import", source.url, *TO_JOBS, code=1)

    assert problems(report) == {"job_key_exists": sorted([*WRITES, "popped"])}


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
@pytest.mark.parametrize("other", ["server", "database"])
def test_keys_from_another_source_stop_the_import(shell, source, target, site, other, options):
    source.run("RPUSH queue first", "SELECT 1", "RPUSH queue second")
    target.run("RPUSH queue second")
    shell.document("import", f"{source.url}/0", *TO_JOBS)
    second = (target.url, *TO_JOBS) if other == "server" else (f"{source.url}/1", "--map-db=1:15")

    report = shell.document("import", *second, *options, code=1)

    assert problems(report) == {"job_key_exists": ["queue"]}
    assert "another server or database" in report["problems"][0]["subjects"][0]["detail"]
    assert site.strings("LRANGE", "queue", 0, -1) == [b"first"]
    assert shell.document("import", *second, "--force")["replaced"] == 1


def test_sources_with_different_names_share_a_job_database(shell, source, target):
    source.run("RPUSH mail job", "SELECT 1", "RPUSH reports job")
    target.run("RPUSH images job")
    imports = (source.url, *TO_JOBS, "--map-db", "1:15"), (target.url, *TO_JOBS)

    replaced = [shell.document("import", *one)["replaced"] for one in 2 * imports]

    assert replaced == [0, 0, 2, 1]


def test_source_is_recognized_by_its_address_without_info(shell, source):
    source.run("RPUSH queue job")
    shell.document("import", source.url, *TO_JOBS)
    source.run("ACL SETUSER default -info")

    report = shell.document("import", source.url.replace("127.0.0.1", "localhost"), *TO_JOBS)

    assert report["replaced"] == 1


def test_replica_is_the_same_source_as_its_master(shell, source, tmp_path):
    source.run("RPUSH queue job", "CONFIG SET repl-diskless-sync-delay 0")
    with running_redis(tmp_path, "--replicaof", "127.0.0.1", str(source.port)) as replica:
        wait_until(lambda: b"master_link_status:up" in replica.ask("INFO", "replication"))
        shell.document("import", replica.url, *TO_JOBS)

    assert shell.document("import", source.url, *TO_JOBS)["replaced"] == 1


def test_repeated_import_warns_that_finished_jobs_run_again(shell, source, site):
    def warnings(*options):
        report = shell.document("import", source.url, *TO_JOBS, *options)
        return [text for text in report["warnings"] if "an earlier import" in text]

    source.run("RPUSH drained job", "RPUSH waiting job")
    assert warnings("--dry-run") == warnings() == warnings() == []
    site.run("LPOP drained")

    (predicted,), (reported,) = warnings("--dry-run"), warnings()

    assert "run again" in predicted
    assert "1 collection, such as 'drained'" in reported
    site.run("FLUSHALL")
    assert warnings("--dry-run") == []


@pytest.mark.parametrize("name_bytes", [4, 2_000])
@pytest.mark.parametrize("command", ["SET", "RPUSH"])
def test_value_near_the_request_limit_is_copied_or_named(shell, source, site, command, name_bytes):
    margins = *range(0, 1_200, 50), *range(2_000, 16_000, 1_000)
    names = [str(margin).zfill(name_bytes) for margin in margins]
    for name in names:
        source.run((command, name, bytes(REQUEST_BYTES - int(name))), ("PEXPIRE", name, DAY_MS))

    report = shell.document("import", source.url, *TO_JOBS, code=1)

    copied = {name.decode() for name in site.strings("KEYS", "*")}
    assert problems(report) == {"value_too_large": sorted(set(names) - copied)}
    assert names[-1] in copied


@pytest.mark.parametrize("number", range(2, 8))
def test_interrupted_import_is_repeated_from_elsewhere_without_force(
    shell, source, site, tmp_path, monkeypatch, number
):
    source.run("SET small 1", *(("RPUSH", name, *range(LONG)) for name in "ab"))
    source.run(("PEXPIRE", "a", DAY_MS))
    with monkeypatch.context() as patch:
        before_transaction(patch, number, interrupt)
        shell.document("import", source.url, *TO_JOBS, code=2)
    source.run("LPOP a", "LPOP b", "RPUSH a new", "RPUSH b new", "SET small 2")
    monkeypatch.chdir(tmp_path)
    endpoint = shell.remembered()["nodes"][0]["client"]

    code, out, err = run_here("import", source.url, *TO_JOBS, "--endpoints", endpoint)

    assert code == 0, out + err
    for name in "ab":
        assert site.ask("LRANGE", name, 0, -1) == source.ask("LRANGE", name, 0, -1)


@pytest.mark.parametrize("kind", WRITES)
@pytest.mark.parametrize("is_repeated", [False, True])
def test_key_that_a_client_writes_during_the_import_is_kept(
    shell, source, site, monkeypatch, kind, is_repeated
):
    write_each_type(source, "old")
    if is_repeated:
        shell.document("import", source.url, *TO_JOBS)
    written = []

    def write():
        site.run(WRITES[kind].format("new"))
        written.append(shell("export")[1])

    before_transaction(monkeypatch, 1, write)
    report = shell.document("import", source.url, *TO_JOBS, code=1)

    assert problems(report) == {"job_key_changed": [kind]}
    assert [shell("export")[1]] == written


@pytest.mark.parametrize("options", [(), ("--force",)])
@pytest.mark.parametrize(
    ("command", "length"), [("RPUSH list new", 501), ("LPOP list", 499), ("DEL list", 0)]
)
def test_change_of_a_partly_copied_collection_stops_the_import(
    shell, source, site, monkeypatch, command, length, options
):
    source.run(("RPUSH", "list", *range(LONG)))
    before_transaction(monkeypatch, 2, lambda: site.run(command))

    report = shell.document("import", source.url, *TO_JOBS, *options, code=1)

    assert problems(report) == {"job_key_changed": ["list"]}
    assert site.ask("LLEN", "list") == b":%d\r\n" % length


def test_key_that_expires_during_a_repeated_import_is_copied(shell, source, site, monkeypatch):
    source.run("SET result 1")
    shell.document("import", source.url, *TO_JOBS)
    before_transaction(monkeypatch, 1, lambda: site.run("PEXPIRE result 0"))

    report = shell.document("import", source.url, *TO_JOBS)

    assert (report["written"], report["replaced"]) == (1, 0)


def test_transaction_whose_reply_is_lost_is_applied_once(shell, source, site, monkeypatch):
    source.run(("MSET", *range(5_000)), ("RPUSH", "list", *range(LONG)))
    send = OneShotClient.send

    def send_twice(client, spec, timeout=None):
        if spec.op == "txn":
            send(client, spec, timeout)
        return send(client, spec, timeout)

    monkeypatch.setattr(OneShotClient, "send", send_twice)
    reports = [shell.document("import", source.url, *TO_JOBS) for _ in range(2)]

    assert [report["replaced"] for report in reports] == [0, 2_501]
    assert site.ask("LLEN", "list") == b":%d\r\n" % LONG


def test_more_keys_than_fit_into_one_transaction_are_guarded(shell, source, site):
    source.run(("MSET", *range(5_000)))
    shell.document("import", source.url, *TO_JOBS)
    site.run("SET 998 new")

    report = shell.document("import", source.url, *TO_JOBS, code=1)

    assert problems(report) == {"job_key_exists": ["998"]}


def test_jobs_are_protected_in_a_database_that_no_setting_names(shell, source, site):
    source.run("RPUSH mail old", "SADD shop_kombu.binding.mail mail", "SELECT 1", "SET page old")
    for _ in range(2):
        shell.document("import", source.url)
    site.run("SELECT 1", "SET page new", "SELECT 0", "RPUSH mail new")

    for options in ((), ("--dry-run",)):
        report = shell.document("import", source.url, *options, code=1)
        assert problems(report) == {"job_key_exists": ["mail"]}
    assert site.strings("LRANGE", "mail", 0, -1) == [b"old", b"new"]


@pytest.mark.parametrize("database", [0, 15])
@pytest.mark.parametrize("is_emptied", [False, True])
def test_keys_that_the_source_has_lost_fail_an_import_until_force_deletes_them(
    shell, source, site, database, is_emptied
):
    command = "import", source.url, "--map-db", f"0:{database}"
    source.run("SET login 1 EX 3600", "RPUSH payouts job", "MSET recreated 1 other 1")
    shell.document(*command)
    source.run("DEL login payouts recreated", *["DEL other"] * is_emptied)
    site.run(f"SELECT {database}", "DEL recreated", "MSET recreated 2 new 1")
    gone = sorted(["login", "payouts", *["other"] * is_emptied])

    for options in (("--dry-run",), (), ()):
        assert problems(shell.document(*command, *options, code=1)) == {"keys_remain": gone}
    predicted = shell.document(*command, "--force", "--dry-run")
    assert site.ask("DBSIZE") == b":5\r\n"
    report = shell.document(*command, "--force")

    assert any(f"would delete {len(gone)} keys" in text for text in predicted["warnings"])
    assert any(f"deleted {len(gone)} keys" in text for text in report["warnings"])
    assert set(site.strings("KEYS", "*")) == {b"recreated", b"new", *[b"other"] * (not is_emptied)}
    shell.document(*command)


@pytest.mark.parametrize("imports", [1, 2])
@pytest.mark.parametrize("database", [0, 15])
def test_remaining_keys_that_a_rehearsal_has_changed_are_reported_but_never_deleted(
    shell, source, site, database, imports
):
    command = "import", source.url, "--map-db", f"0:{database}"
    source.run("SET login 1 EX 3600", "RPUSH payouts first second")
    for _ in range(imports):
        shell.document(*command)
    site.run(f"SELECT {database}", "SET login 1 EX 7200", "LPOP payouts")
    source.run("DEL login payouts", "SET other 1")

    for options in (("--dry-run",), (), ("--force",), ("--force", "--dry-run"), ()):
        report = shell.document(*command, *options, code=1)
        assert problems(report) == {"changed_keys_remain": ["login", "payouts"]}
    assert site.ask("DEL", "login", "payouts") == b":2\r\n"
    shell.document(*command)


def test_only_selected_keys_of_the_same_source_count_as_remaining(shell, source, target, cache):
    target.run("SET of-another-server 1")
    source.run("MSET a:1 1 b:1 1", "SELECT 1", "MSET c:1 1 c:2 1", "SELECT 2", "SET d:1 1")
    shell.document("import", target.url)
    shell.document("import", source.url, "--map-db", "1:0")
    source.run("DEL d:1", "SELECT 0", "DEL b:1")

    shell.document("import", f"{source.url}/1", "--map-db", "1:0", "--prefix", "c:1")
    shell.document("import", source.url, "--prefix", "a:")
    first = shell.document("import", f"{source.url}/0", code=1)
    elsewhere = shell.document("import", source.url, *TO_JOBS, "--map-db", "2:3", code=1)

    assert problems(first) == {"keys_remain": ["b:1"]}
    assert problems(elsewhere) == {"keys_remain": ["b:1", "d:1"]}
    cache.delete_range(RECEIPTS_PREFIX)
    shell.document("import", source.url, "--prefix", "b:")


def test_remaining_key_that_a_client_changes_meanwhile_is_not_deleted(
    shell, source, site, monkeypatch
):
    source.run("RPUSH queue job")
    shell.document("import", source.url, *TO_JOBS)
    source.run("DEL queue")
    send_once = OneShotClient.send_once

    def push_first(*arguments):
        site.run("RPUSH queue new")
        return send_once(*arguments)

    monkeypatch.setattr(OneShotClient, "send_once", push_first)
    shell.document("import", source.url, *TO_JOBS, "--force")

    assert site.strings("LRANGE", "queue", 0, -1) == [b"job", b"new"]


@pytest.fixture(params=[0, 15])
def exported(request, shell, site, cache, tmp_path):
    """A file with a long queue of Celery and other keys. ``site`` uses the queue's database."""
    site.run("SELECT 1", "SET page old", f"SELECT {request.param}")
    site.run(("RPUSH", "celery", *(b"%0300d" % job for job in range(LONG))), "SET result old")
    cache.set("native", "old")
    file = tmp_path / "keys.jsonl"
    shell.document("export", str(file))
    cache.delete_range("")
    return file


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
def test_file_replaces_the_jobs_of_clients_only_with_force(shell, site, cache, exported, options):
    site.run("RPUSH celery new")
    before = revisions(cache)

    code, _, err = shell("import", str(exported), *options)

    assert code == 1
    for text in ("nothing was imported", "1 key", "/celery'", "--force"):
        assert text in err
    assert revisions(cache) == before
    [warning] = shell.document("import", str(exported), "--force", *options)["warnings"]
    assert ("would replace 1 key" if options else "replaced 1 key in job database") in warning
    assert site.ask("LLEN", "celery") == b":%d\r\n" % (1 if options else LONG)


def test_file_of_strings_does_not_replace_a_queue(shell, site, tmp_path):
    site.run("SELECT 0", "RPUSH mail job", "SADD shop_kombu.binding.mail mail")
    (file := tmp_path / "keys.csv").write_text("key,value\nredis/0/mail,text\n")

    shell.document("import", str(file), code=1)

    assert site.strings("LRANGE", "mail", 0, -1) == [b"job"]


def test_same_file_replaces_its_unchanged_keys_and_caches(
    shell, site, cache, exported, monkeypatch
):
    with monkeypatch.context() as patch:
        before_transaction(patch, 3, interrupt)  # The first one is too large, and is split.
        shell.document("import", str(exported), code=2)
    assert site.ask("EXISTS", "celery", "result") == b":1\r\n"
    for _ in range(2):  # The receipts of the import that created a key stay too.
        shell.document("import", str(exported))
    receipts = cache.count(RECEIPTS_PREFIX)
    cache.set_many({"native": "new", "redis/1/page": "new"})

    assert shell.document("import", str(exported))["replaced"] == 4
    assert cache.count(RECEIPTS_PREFIX) == receipts
    assert cache.count(RECEIPTS_PREFIX + b"1/") == 0
    other = exported.with_name("other.jsonl")
    other.write_text(exported.read_text().replace("old", "other"))
    shell.document("import", str(other), code=1)
    site.run("LPOP celery")
    shell.document("import", str(exported), code=1)


def test_job_that_a_client_adds_during_the_import_of_a_file_is_kept(
    shell, site, exported, monkeypatch
):
    before_transaction(monkeypatch, 1, lambda: site.run("RPUSH celery new"))

    code, _, err = shell("import", str(exported))

    assert code == 1
    assert "a client has written celery" in err
    assert site.strings("LRANGE", "celery", 0, -1) == [b"new"]


def test_file_may_repeat_a_key_of_a_job_database(shell, cache, tmp_path):
    lines = ["key,value", "redis/15/a,1", "redis/15/a,2", "native,1", "redis/15/a,3"]
    (file := tmp_path / "keys.csv").write_text("\n".join(lines) + "\n")

    shell.document("import", str(file))

    assert cache.get("redis/15/a") == b"3"


def test_dry_run_without_a_cluster_says_that_it_could_not_check(source, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    code, out, _ = run_here("import", source.url, "--dry-run")

    assert code == 0
    assert "keys that clients have written" in " ".join(out.split("could not check:")[1].split())
