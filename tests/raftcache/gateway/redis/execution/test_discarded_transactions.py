"""A transaction that does not run has no effect."""

from tests.support.redis_cluster import is_write, run


def test_a_transaction_does_not_run_after_its_watch_has_failed(cluster):
    cluster.refuse(is_write, "no_space")
    assert cluster.wire.ask("WATCH", "a").startswith(b"-")
    cluster.recover()

    assert run(cluster.wire, "WATCH b; MULTI; SET a 1; EXEC")[-1] == b"*-1\r\n"
    assert cluster.names == []


def test_a_discarded_transaction_selects_no_database(cluster):
    *_, discarded, value = run(cluster.wire, "WATCH a; SET a 1; MULTI; SELECT 1; EXEC; GET a")

    assert (discarded, value) == (b"*-1\r\n", b"$1\r\n1\r\n")


def test_a_refused_command_discards_the_commands_before_and_after_it(cluster):
    assert run(cluster.wire, "MULTI; SET a 1; GET; SET b 1; EXEC")[-1].startswith(b"-EXECABORT")
    assert cluster.names == []


def test_a_change_counts_although_its_key_is_watched_again(cluster):
    assert run(cluster.wire, "WATCH a; SET a 1; WATCH a; MULTI; SET b 1; EXEC")[-1] == b"*-1\r\n"
    assert cluster.names == ["a"]
