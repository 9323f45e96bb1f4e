"""The outages in the summary of a run."""

from msgspec.structs import replace

from orchestrator.verification.chaos.reporting.outages import Window
from orchestrator.verification.chaos.reporting.results import outage_rows

WINDOWS = [
    Window(begin_s=begin, end_s=begin + ms / 1_000, ms=ms, cause="", fault=None, elected_ms=None)
    for begin, ms in enumerate([100, 300, 200, 900])
]


def test_a_shortened_list_keeps_the_longest_outages_in_their_order():
    assert [" ".join(row.split()) for row in outage_rows(WINDOWS, 2)] == [
        "unavailable 300 ms from 1.000 s: no fault was near",
        "900 ms from 3.000 s: no fault was near",
        "... and 2 more of at most 200 ms, in summary.md",
    ]


def test_a_list_that_fits_is_complete():
    assert outage_rows(WINDOWS, 4) == outage_rows(WINDOWS, None)
    assert len(outage_rows(WINDOWS, 4)) == 4


def test_the_winner_of_an_election_is_not_called_new():
    rows = outage_rows([replace(WINDOWS[0], last_election_s=0.05)], None)

    assert " ".join(" ".join(rows).split()).endswith("; a leader was elected at 0.050 s")
