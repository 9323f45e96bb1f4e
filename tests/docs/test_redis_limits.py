"""The figures in the Redis reference are the limits that the code defines."""

import re
from pathlib import Path

import msgspec
import pytest

from raftcache import limits as protocol
from raftcache.common.formats import redis_state
from raftcache.common.system.tcp_keepalive import SILENCE_SECONDS
from raftcache.gateway.access.gate import STRANGER_SECONDS, STRANGERS_MAX
from raftcache.gateway.file_limit import OWN_FILE_DESCRIPTORS
from raftcache.gateway.redis import limits
from raftcache.gateway.redis.commands.databases import PREFIXES
from raftcache.gateway.redis.scripts.sandbox.scratch import budget
from raftcache.gateway.settings import HTTP_CONNECTIONS_MAX, Settings
from raftcache.store.apply.context import StoreLimits
from raftcache.store.collections.actions import ELEMENTS_MAX, NAME_BYTES_MAX
from raftcache.store.state.open_transactions import WRITTEN_BYTES_MAX
from raftcache.store.state.watch_tokens import WATCH_TOKENS_MAX
from tests.support.paths import ROOT

PAGE = (ROOT / "docs/reference/redis.md").read_text(encoding="utf-8")
EDGE_CASES = (ROOT / "docs/internals/redis-edge-cases.md").read_text(encoding="utf-8")
TABLE_OF_LIMITS = re.compile(r"^\| what \| limit \|.*\n.*\n((?:\|.*\n)+)", re.MULTILINE)
FIGURE = re.compile(r"(\d+(?:,\d{3})*(?:\.\d+)?)(?: ([KMG]iB))?")
UNITS = {"": 1, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30}

STORE = StoreLimits()
GATEWAY_DEFAULTS = {field.name: field.default for field in msgspec.structs.fields(Settings)}
TOKEN_SECONDS = GATEWAY_DEFAULTS["body_timeout_ms"] / 1_000
TRANSACTION_MINUTES = protocol.TRANSACTION_MS_MAX / 60_000
KEY_BYTES = [protocol.KEY_BYTES_MAX - len(prefix) for prefix in PREFIXES]

ROWS = {
    "commands": [limits.TRANSACTION_COMMANDS_MAX],
    "changed keys": [protocol.TRANSACTION_KEYS_MAX],
    "arguments": [limits.TRANSACTION_BYTES_MAX, limits.SHORT_ARGUMENT_BYTES],
    "returned data": [limits.TRANSACTION_REPLY_BYTES_MAX],
    "written strings": [WRITTEN_BYTES_MAX],
    "duration": [TRANSACTION_MINUTES],
    "key": [KEY_BYTES[0], KEY_BYTES[-1], KEY_BYTES.index(KEY_BYTES[-1]), len(PREFIXES) - 1],
    "value or element": [],
    "pattern": [limits.PATTERN_BYTES_MAX],
    # Scripts
    "processor time between two commands": [
        limits.SCRIPT_CPU_SECONDS,
        limits.LARGE_SCRIPT_CPU_SECONDS,
    ],
    "total processor time": [
        limits.SCRIPT_TOTAL_CPU_SECONDS,
        limits.SCRIPT_CALL_SECONDS * 1_000,
    ],
    "commands, including reads": [limits.SCRIPT_CALLS_MAX],
    "memory of Lua": [limits.SCRIPT_MEMORY_BYTES],
    "keys that it uses": [limits.SCRIPT_DATA_BYTES_MAX, budget.KEY_OVERHEAD_BYTES],
    "`KEYS` and `SCAN`": [protocol.COMPARED_KEYS_MAX],
    "reply": [limits.SCRIPT_REPLY_ITEMS_MAX, limits.SCRIPT_REPLY_DEPTH_MAX],
    "scripts of `SCRIPT LOAD`": [redis_state.SCRIPTS_MAX, redis_state.BYTES_MAX],
    # Connections
    "connections": [OWN_FILE_DESCRIPTORS + HTTP_CONNECTIONS_MAX],
    "argument": [limits.ARGUMENT_LIMIT_BYTES_MIN, limits.ANONYMOUS_ARGUMENT_BYTES_MAX],
    "command": [
        limits.COMMAND_BYTES_MAX,
        limits.ANONYMOUS_COMMAND_BYTES_MAX,
        limits.ARGUMENT_OVERHEAD_BYTES,
        limits.COMMAND_ARGUMENTS_MAX,
    ],
    "commands after `MULTI`": [
        limits.QUEUED_BYTES_MAX,
        limits.ARGUMENT_OVERHEAD_BYTES,
        2 * limits.ARGUMENT_OVERHEAD_BYTES,
    ],
    "running commands and transactions above 16 MiB, of all connections": [
        limits.LARGE_COMMAND_BYTES,
        limits.RUNNING_BYTES_MAX,
    ],
    "inline command": [limits.LINE_BYTES_MAX],
    "replies that a client has not read": [limits.UNREAD_BYTES_MAX],
    "commands that wait for that reason": [
        limits.WAITING_BYTES_MAX,
        limits.READ_AHEAD_BYTES,
        limits.DEADLOCK_SECONDS,
    ],
    "running cache commands above 256 KiB": [
        limits.TURN_BYTES,
        limits.BACKLOG_BYTES_MAX,
        limits.BACKLOG_COMMANDS_MIN,
    ],
    "commands and replies of all connections": [
        limits.CONNECTIONS_BYTES_MAX,
        limits.RESERVE_COMMAND_BYTES_MAX,
        limits.SMALL_INPUT_BYTES,
        limits.RESERVE_BYTES,
        limits.DEADLOCK_SECONDS,
        limits.SILENT_COMMAND_SECONDS,
    ],
    "replies and subscriptions of all connections": [limits.REPLIES_BYTES_MAX],
    "unread replies to pops, scripts and transactions that write, of all connections": [
        limits.REMOVED_BYTES_MAX,
        limits.CONNECTIONS_BYTES_MAX,
    ],
    "connections of a user who is not in `users`, unless the gateway has tokens": [
        STRANGERS_MAX,
        STRANGER_SECONDS,
    ],
    "time to send a token": [TOKEN_SECONDS, TOKEN_SECONDS],
    "time in which the client's host answers no TCP packet": [],
}
"""Maps the first cell of each table row to the row's figures, in order, in bytes or seconds."""

PHRASES = {
    "Each name may have {} bytes": [NAME_BYTES_MAX],
    "more than {} pending entries": [ELEMENTS_MAX],
    "It ends at about {} for one stream and {} for several": [
        limits.STREAM_REPLY_BYTES,
        limits.TRANSACTION_REPLY_BYTES_MAX,
    ],
    "examine at most {} keys or members": [ELEMENTS_MAX],
    "A connection can watch {} keys": [limits.WATCHED_KEYS_MAX],
    "the {} most recently watched keys": [WATCH_TOKENS_MAX],
    "abort its transaction after {} s": [protocol.TRANSACTION_IDLE_MS / 1_000],
    "one reply may take {}, counting {} bytes": [
        limits.ELEMENT_REPLY_BYTES_MAX,
        limits.ELEMENT_OVERHEAD_BYTES,
    ],
    "leaves {} unread": [limits.UNREAD_MESSAGES_BYTES_MAX],
    "counts up to {} of the other": [limits.REMOTE_SUBSCRIPTIONS_BYTES_MAX],
    "The slow log has {} entries": [limits.SLOW_LOG_ENTRIES_MAX],
    "The first {} unknown commands": [limits.UNKNOWN_NAMES_MAX],
    "the first {} error codes": [limits.ERROR_CODES_MAX],
    "and a channel {}": [limits.CHANNEL_BYTES_MAX],
    "until the commit, for at most {} s": [protocol.HOLD_MS_MAX / 1_000],
    "after {} commands or {} keys": [budget.SMALL_CALLS, budget.SMALL_KEYS],
    "up to {} commands that run like scripts": [limits.COMPUTED_PER_COMMIT_MAX],
    "Up to {} scripts share": [limits.SCRIPTS_PER_COMMIT_MAX],
    "{} lines per run": [limits.SCRIPT_LOG_LINES_MAX],
    "{} Lua processes of its own, and {} more": [limits.LUA_PROCESSES_MAX] * 2,
    "Only {} commands that read": [limits.LARGE_READS_MAX],
    "reads between its writes exceed {}": [limits.SHARED_COMMIT_READ_BYTES_MAX],
    "The {} newest unused cursors are kept, or {}": [
        redis_state.CURSORS_MAX,
        redis_state.BYTES_MAX,
    ],
}
"""The limits outside the tables. Each pair of braces stands for a figure."""


def figures_in(text: str) -> list[float]:
    return [float(number.replace(",", "")) * UNITS[unit] for number, unit in FIGURE.findall(text)]


@pytest.mark.completeness
def test_every_figure_in_the_tables_of_limits_comes_from_the_code() -> None:
    without_links = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", PAGE)
    rows = "".join(TABLE_OF_LIMITS.findall(without_links)).splitlines()

    assert {row.split("|")[1].strip(): figures_in(row) for row in rows} == ROWS
    assert len(rows) == len(ROWS), "two rows have the same first cell"


@pytest.mark.parametrize("phrase", PHRASES)
def test_a_limit_in_the_text_comes_from_the_code(phrase: str) -> None:
    pattern = FIGURE.pattern.join(map(re.escape, phrase.split("{}")))
    matches = re.finditer(pattern, " ".join((PAGE + EDGE_CASES).split()))

    assert [figures_in(match[0]) for match in matches] == [PHRASES[phrase]]


def test_the_linked_timeout_for_lost_hosts_comes_from_the_code() -> None:
    page = (ROOT / "docs/reference/limits.md").read_text(encoding="utf-8")

    assert f"after {SILENCE_SECONDS} s for all other connections" in " ".join(page.split())


@pytest.mark.completeness
def test_every_limit_of_the_gateway_is_compared_with_the_page() -> None:
    source = Path(limits.__file__).read_text(encoding="utf-8")
    defined = set(re.findall(r"^([A-Z_]+)(?::| =)", source, re.MULTILINE)) - {"KIB", "MIB"}
    compared = re.findall(r"\blimits\.([A-Z_]+)", Path(__file__).read_text(encoding="utf-8"))

    assert defined
    assert defined.difference(compared) == set()
