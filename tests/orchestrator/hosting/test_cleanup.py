"""What was broken is put right, however the block is left."""

import os
import signal

import pytest

from orchestrator.hosting.lifecycle.cleanup import CleanupStack


def test_cleanups_run_in_reverse_order() -> None:
    done: list[str] = []

    with CleanupStack() as undoing:
        undoing.callback(lambda: done.append("first"))
        undoing.callback(lambda: done.append("second"))

    assert done == ["second", "first"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_signal_runs_the_cleanups_and_restores_the_handler(number: signal.Signals) -> None:
    """A deed between its undo's registration and its own end is undone."""
    done: list[str] = []
    before = signal.getsignal(number)

    def strike() -> None:
        with CleanupStack() as undoing:
            undoing.callback(lambda: done.append("undone"))
            os.kill(os.getpid(), number)
            done.append("not reached")

    with pytest.raises(KeyboardInterrupt):
        strike()

    assert done == ["undone"]
    assert signal.getsignal(number) is before


def test_ctrl_c_does_not_interrupt_the_cleanups() -> None:
    done: list[str] = []

    with CleanupStack() as undoing:
        undoing.callback(lambda: done.append("undone"))
        undoing.callback(lambda: os.kill(os.getpid(), signal.SIGINT))

    assert done == ["undone"]


def test_failing_cleanup_does_not_skip_the_others() -> None:
    done: list[str] = []

    def fail() -> None:
        raise OSError("no such process")

    def strike() -> None:
        with CleanupStack() as undoing:
            undoing.callback(lambda: done.append("undone"))
            undoing.callback(fail)

    with pytest.raises(OSError, match="no such process"):
        strike()

    assert done == ["undone"]
