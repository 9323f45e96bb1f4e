"""A pytest plugin: the time limits also hold for the teardown of a test that has failed.

pytest and pytest-timeout cancel their timers at the first failure, in case a debugger starts.
But a fixture is most likely to hang after its test has failed or hung.
"""

import faulthandler

import pytest
from _pytest.faulthandler import fault_handler_stderr_fd_key

_SETTINGS = pytest.StashKey()


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item, settings):
    item.stash[_SETTINGS] = settings


@pytest.hookimpl(trylast=True)  # after the debugger
def pytest_exception_interact(node):
    if _SETTINGS not in node.stash:
        return
    config = node.config
    config.hook.pytest_timeout_set_timer(item=node, settings=node.stash[_SETTINGS])
    if seconds := float(config.getini("faulthandler_timeout")):
        stderr = config.stash[fault_handler_stderr_fd_key]
        faulthandler.dump_traceback_later(seconds, file=stderr, exit=True)
