"""Clean-up steps run however a block ends."""

import os
import signal

import pytest

from orchestrator.hosting.lifecycle.cleanup import CleanupStack


def test_cleanups_run_in_reverse_order() -> None:
    done: list[str] = []

    with CleanupStack() as cleanup:
        cleanup.callback(lambda: done.append("first"))
        cleanup.callback(lambda: done.append("second"))

    assert done == ["second", "first"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_signal_runs_the_cleanups_and_restores_the_handler(number: signal.Signals) -> None:
    done: list[str] = []
    before = signal.getsignal(number)

    def run_block() -> None:
        with CleanupStack() as cleanup:
            cleanup.callback(lambda: done.append("undone"))
            os.kill(os.getpid(), number)
            done.append("not reached")

    with pytest.raises(KeyboardInterrupt):
        run_block()

    assert done == ["undone"]
    assert signal.getsignal(number) is before


def test_sighup_stays_ignored_under_nohup() -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with CleanupStack():
            assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    finally:
        signal.signal(signal.SIGHUP, before)


def test_ctrl_c_does_not_interrupt_the_cleanups() -> None:
    done: list[str] = []

    with CleanupStack() as cleanup:
        cleanup.callback(lambda: done.append("undone"))
        cleanup.callback(lambda: os.kill(os.getpid(), signal.SIGINT))

    assert done == ["undone"]


def test_failing_cleanup_does_not_skip_the_others() -> None:
    done: list[str] = []

    def fail() -> None:
        raise OSError("no such process")

    def run_block() -> None:
        with CleanupStack() as cleanup:
            cleanup.callback(lambda: done.append("undone"))
            cleanup.callback(fail)

    with pytest.raises(OSError, match="no such process"):
        run_block()

    assert done == ["undone"]
