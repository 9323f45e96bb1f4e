"""One turn of the leader advances the cluster time by at most an election timeout."""

from tests.support.simulated_nodes import ready


def test_a_sleep_and_a_pause_in_the_same_turn_share_one_election_timeout(monkeypatch):
    cluster, leader, _ = ready()
    cluster.run_ms(100)
    server = cluster.process(leader).server
    time = server.maintenance.time
    monkeypatch.setattr(time, "_now_us", lambda: server.now_ms * 1_000)
    timeout_ms = server.raft.state.options.election_ticks_min * server.tick_ms
    before = time.advance()

    server.now_ms += 3 * server.tick_ms
    time.on_slept(3)
    server.now_ms += 1_000
    first = time.advance()
    server.now_ms += 1_000

    assert (first, time.advance()) == (before + timeout_ms, before + 2 * timeout_ms)
