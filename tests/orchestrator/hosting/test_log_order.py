"""The logs of several processes are shown in the order of time."""

from orchestrator.hosting.folder.logs import in_order_of_time


def test_a_crash_and_its_traceback_precede_the_election():
    started, crashed, elected = (f"2026-01-01 10:00:00,00{n} INFO event" for n in range(3))

    lines = in_order_of_time({"n1": [started, elected], "n2": [crashed, "Traceback"]})

    assert list(lines) == [("n1", started), ("n2", crashed), ("n2", "Traceback"), ("n1", elected)]
