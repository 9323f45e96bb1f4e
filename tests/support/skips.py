"""A pytest plugin: with ``--no-skips``, a skipped test fails, unless its reason is listed here."""

import sys

import pytest

ALLOWED = {
    "needs root": "namespaces, mounts and other users",
    "needs Linux": "files in /proc and options of sockets that macOS lacks",
    "needs IPv6": "containers often have no IPv6 address, not even on the loopback interface",
    "needs a kernel with": "control groups, time namespaces, FUSE and TAP devices are optional",
}
"""What no installation can provide: words in the reason of a skip, and what they are about."""

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


def pytest_addoption(parser):
    parser.addoption("--no-skips", action="store_true", help="let skipped tests fail")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    return _fail_if_skipped((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector):
    return _fail_if_skipped((yield), collector.config)


def _fail_if_skipped(report, config):
    is_left = getattr(report, "is_left", False)  # tests/support/turns.py
    is_skip = report.skipped and not is_left and not hasattr(report, "wasxfail")
    if is_skip and config.getoption("no_skips"):
        _file, _line, reason = report.longrepr
        if not any(words in reason for words in ALLOWED):
            report.outcome = "failed"
            report.longrepr = f"{reason}\n--no-skips allows only: {', '.join(ALLOWED)}"
        elif "needs root" in reason and config.getoption("selection", None) == "default":
            report.outcome = "failed"
            report.longrepr = f"{reason}\nCI would never run this test: mark it with `is_root`"
    return report
