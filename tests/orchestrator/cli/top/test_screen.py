"""What `top` shows, at any size of the terminal."""

from collections import deque

import pytest

from orchestrator.cli.commands.top.screen import KEYS, Screen
from orchestrator.cli.commands.top.usage import Usage
from raftcache.common.formats.inspect_replies import JobQueue, KeyCount, QueueInfo, QueueName
from raftcache.monitoring.health.links import cuts_between
from raftcache.monitoring.health.load import Load, LoadStats
from raftcache.monitoring.inspection.topics import Clients, ClientSession, Hot, Place, Queues
from tests.raftcache.monitoring.health.clusters import judged, names

BUSY = {"operations": 1234567.0, "reads": 1234000.0, "writes": 567.0, "p99_ms": 1234.5}
CACHE = {"cache_bytes": 2**27, "cache_bytes_max": 2**29, "hit_percent": 99.9, "evictions": 12.0}

USAGE = Usage(
    Queues(
        "n1",
        [
            QueueInfo(name, b"", b"", 1_200, 0, 4, failed, None, [], has_more_reasons=False)
            for name, failed in [*((b"q%d" % number, 0) for number in range(50)), (b"mail", 17)]
        ],
        job_queues=[JobQueue(15, b"celery", "list", 5_000)],
    ).with_table(),
    Clients(
        [
            ClientSession(place, f"web{place}", 0, 0, [Place("lock", b"report", b"", place)], 1, [])
            for place in (2, 1)
        ],
        [],
        {},
    ),
    Hot(
        2.0,
        0,
        0,
        [KeyCount(b"user:\x1b1", 800)],
        [KeyCount(b"queue/mail/", 90, QueueName(b"mail", b""))],
        {},
    ),
)


def shown(health, width=79, height=24, **changes):
    """Return the lines. The last column of a terminal stays empty."""
    figures = LoadStats(**BUSY, cpu_percent=100.0, memory_bytes=2**30)
    screen = Screen(
        cluster="demo",
        health=health,
        load=Load(**BUSY, **CACHE, nodes={"n1": figures}),
        history=deque([1.0, 0.0, 3.0]),
        **{"chosen": "n2", "events": [f"event {number}" for number in range(100)], **changes},
    )
    return [line.text for line in screen.lines(width, height)]


@pytest.mark.parametrize("shows_help", [False, True])
@pytest.mark.parametrize("height", [1, 5, 12, 40])
@pytest.mark.parametrize("width", [1, 14, 79, 200])
def test_the_screen_fits_any_terminal_and_says_how_to_quit(width, height, shows_help):
    lines = shown(judged(25, n2="killed"), width, height, shows_help=shows_help, usage=USAGE)

    assert len(lines) == height
    assert all(len(line) <= width for line in lines)
    assert lines[-1].endswith("? help  q quit") or width == 1


@pytest.mark.parametrize("shows_help", [False, True])
def test_top_truncates_no_line_at_80_columns(shows_help):
    behind = {"role": "pre_candidate", "term": 12_345, "leader": None, "commit": 10**7}
    health = judged(9, "n1", cuts_between([names(9)[:5], names(9)[5:]]), n9=behind)

    wide, narrow = (shown(health, width, shows_help=shows_help) for width in (200, 79))

    assert [line.split()[1:] for line in narrow[:-1]] == [line.split()[1:] for line in wide[:-1]]


def test_the_screen_shows_the_judgement_and_the_last_events():
    text = "\n".join(shown(judged(3, n2="killed")))

    assert "demo: degraded, n1 leads in term 3, 2 of 3 nodes are ready" in text
    assert "one more failure would stop writes" in text
    assert "1,234,567 operations/s (1,234,000 reads, 567 writes)" in text
    assert "cache 128MiB of 512MiB (25%)   hit ratio 99.9%   12 evictions/s" in text
    assert [" ".join(line.split()) for line in text.splitlines() if line.startswith(">")] == [
        "> n2 killed - - - - - - -"
    ]
    assert "event 99" in text
    assert "event 0\n" not in text
    assert "k kill" in text


@pytest.mark.parametrize("chosen", ["n1", "n12", "n25"])
def test_a_long_table_shows_the_chosen_node_and_leaves_room_for_events(chosen):
    lines = shown(judged(25), chosen=chosen)

    assert any(line.startswith(f"> {chosen} ") for line in lines)
    assert any("more nodes" in line for line in lines)
    assert "event 99" in lines


def test_a_long_table_keeps_the_nodes_with_problems():
    lines = shown(judged(25, n24="killed", n17="paused"), chosen="n1")

    rows = [line.split()[:2] for line in lines]
    assert rows.index([">", "n1"]) < rows.index(["n17", "paused"]) < rows.index(["n24", "killed"])


@pytest.mark.parametrize("height", [24, 50])
def test_the_screen_shows_queues_locks_hot_keys_and_the_scale_of_the_load(height):
    lines = [" ".join(line.split()) for line in shown(judged(3), height=height, usage=USAGE)]

    assert "ops/s ▃▁█ 0 to 3, last 2 s" in lines
    assert any(" of 52) type db waiting delayed pending failed" in line for line in lines)
    assert "mail native - 1,200 0 4 17 -" in lines
    assert "celery list 15 5,000 - - - -" in lines or height == 24
    assert "report web1 1 user:\\x1b1 400 0" in lines
    assert "queue mail 0 45" in lines or height == 24
    assert "event 99" in lines


def test_rows_have_the_colours_of_roles_and_conditions():
    health = judged(3, n2="killed")
    screen = Screen(cluster="demo", health=health, load=Load(), history=deque(), chosen="n1")

    rows = [part for part in screen.lines(79, 24) if part.text[2:4] in names(3)]

    assert [(row.style, row.is_chosen) for row in rows] == [
        ("leader", True),
        ("bad", False),
        ("follower", False),
    ]


def test_the_help_explains_every_key():
    text = "\n".join(shown(judged(3), shows_help=True))

    assert all(f"\n{key}    {words}\n" in text for key, _, words in KEYS)


def test_the_screen_begins_with_the_problems_of_users():
    health = judged(3, n1={"alarms": ["over_quota: the cache is full"]})
    celery = JobQueue(15, b"celery", "list", 300, unserved_ms=95_000)

    first, second, *_ = shown(
        health, usage=Usage(Queues("n1", [], job_queues=[celery]).with_table())
    )

    assert first == "writes are refused: the cache is full; celery: 300 jobs, no job taken for 95 s"
    assert second.startswith("demo: degraded, n1 leads")


@pytest.mark.parametrize("events", [[], ["event"]])
def test_empty_panels_leave_their_room_to_the_queues(events):
    lists = [JobQueue(15, b"q%d" % n, "list", 9, unserved_ms=95_000) for n in range(4)]
    usage = Usage(
        Queues("n1", [], job_queues=lists).with_table(),
        Clients([], [], {}),
        Hot(1, 0, 0, [], [], {}),
    )

    lines = shown(judged(4), usage=usage, events=events)

    assert sum(line.startswith("  q") for line in lines) == 4
    assert not any(line.startswith(("locks", "hot keys")) for line in lines)
    assert ("events" in lines) == bool(events)
