"""Codes, alarms, messages and limits on the pages are those of the code."""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import CodeType

import pytest

from orchestrator import errors
from orchestrator.admin.selectors import WORDS
from raftcache import limits
from raftcache.alarms import Alarm
from raftcache.node import main
from raftcache.node.requests import router, watches
from raftcache.store.apply import context
from raftcache.store.state import sessions
from tests.support.pages import PAGES
from tests.support.paths import ROOT

TROUBLESHOOTING = (ROOT / "docs/operate/troubleshooting.md").read_text(encoding="utf-8")
SOURCES = [
    path for name in ("raftcache", "orchestrator", "bin") for path in (ROOT / name).rglob("*.py")
]


def codes(page: str, heading: str) -> set[int]:
    """Return the codes in the first table under a heading."""
    table = (ROOT / "docs" / page).read_text().partition(f"## {heading}\n")[2].partition("\n## ")[0]
    return {
        int(code)
        for cell in re.findall(r"^\| ([\d, ]+) \|", table, re.MULTILINE)
        for code in cell.split(",")
    }


@pytest.mark.completeness
def test_the_exit_codes_of_commands_are_all_there() -> None:
    ours = {code for name, code in vars(errors).items() if name.startswith("EXIT_")}

    assert codes("reference/cli.md", "Exit codes") == ours


@pytest.mark.completeness
def test_the_exit_codes_of_nodes_are_all_there() -> None:
    ours = {code for name, code in vars(main).items() if name.startswith("EXIT_")}

    assert codes("operate/troubleshooting.md", "Exit codes of nodes") == {0, *ours}


@pytest.mark.completeness
def test_every_alarm_is_explained() -> None:
    section = TROUBLESHOOTING.partition("## Alarms")[2].partition("\n## ")[0]

    assert set(Alarm) == set(re.findall(r"^\| `([a-z_]+)` \|", section, re.MULTILINE))


def messages() -> list[str]:
    """Return the messages in the first column of the first table."""
    table = TROUBLESHOOTING.partition("## Messages of commands")[2].partition("\n## ")[0]
    return [
        text
        for row in re.findall(r"^\| .*", table, re.MULTILINE)
        for text in re.findall(r"`([^`]+)`", row.split(" | ")[0])
    ]


@pytest.fixture(scope="module")
def texts() -> str:
    """All string constants of the source."""
    constants = [
        text
        for path in SOURCES
        for text in strings(compile(path.read_bytes(), str(path), "exec").co_consts)
    ]
    return "\n".join([*constants, (ROOT / "bin/launch.sh").read_text()])


def strings(constants: Iterable[object]) -> Iterator[str]:
    """Yield the strings among the constants of compiled code, and of the functions in it."""
    for constant in constants:
        if isinstance(constant, str):
            yield constant
        elif isinstance(constant, CodeType):
            yield from strings(constant.co_consts)
        elif isinstance(constant, tuple | frozenset):
            yield from strings(constant)


@pytest.mark.parametrize("message", messages())
def test_every_message_exists(message: str, texts: str) -> None:
    for part in message.split("…"):
        assert part in texts


@pytest.mark.parametrize(
    ("what", "number"),
    [
        ("key", limits.KEY_BYTES_MAX),
        ("operations in a batch", limits.BATCH_OPS_MAX),
        ("keys in one page", limits.RANGE_LIMIT_MAX),
        ("past changes", context.StoreLimits().history_changes),
        ("watches that wait", watches.WATCHES_MAX),
        ("watches that wait", watches.WATCHES_OF_CLIENT_MAX),
        ("waiting time", limits.WAIT_MS_MAX // 1_000),
        ("sessions", sessions.SessionLimits().sessions),
        ("writes of a session", sessions.WINDOW),
        ("keys bound", sessions.SessionLimits().bound_keys),
        ("requests that wait", router.WAITING_MAX),
    ],
)
def test_limits_are_those_of_the_code(what: str, number: int) -> None:
    page = (ROOT / "docs/reference/limits.md").read_text()
    row = next(line for line in page.splitlines() if line.startswith(f"| {what}"))

    assert f"{number:,}" in row


@pytest.mark.completeness
def test_every_scenario_is_on_its_page() -> None:
    page = (ROOT / "docs/reference/scenarios.md").read_text(encoding="utf-8")
    names = [
        path.stem for path in (ROOT / "orchestrator/verification/chaos/scenarios").glob("*.yaml")
    ]

    assert names
    assert [name for name in names if f"`{name}`" not in page] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_every_file_that_a_page_names_exists(page: Path) -> None:
    text = page.read_text(encoding="utf-8")
    named = re.findall(r"`((?:raftcache|orchestrator|tests|bin|benchmarks|docs)/[\w/.-]+)`", text)

    assert [name for name in named if not (ROOT / name).exists()] == []


@pytest.mark.completeness
def test_every_selector_is_explained() -> None:
    section = (
        (ROOT / "docs/reference/cli.md").read_text().partition("## Nodes")[2].partition("\n## ")[0]
    )

    assert [word for word in WORDS if f"`{word.replace('K', '2')}`" not in section] == []
