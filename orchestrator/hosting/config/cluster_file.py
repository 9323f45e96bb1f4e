"""Reads and checks cluster.yaml, and reports all problems with line and column.

The table :data:`KEYS` has all keys with their rules.
"""

from pathlib import Path

import msgspec

from ...errors import BadConfiguration
from ...units import format_size, parse_duration_ms, parse_size_bytes
from . import FILE_NAME
from .gateway_keys import GATEWAY_KEYS, check_gateway, ipv4_address
from .hosts import HOSTS
from .spec import GIB, KIB, MIB, NODES_MAX, PORT_BAND, Spec
from .validation import (
    DURATION_PATTERN,
    Entry,
    InvalidValue,
    Rule,
    SpecReader,
    boolean,
    choice,
    configuration_error,
    format_problem,
    integer,
    plain_name,
    problem_with,
    quantity,
    shorten,
)
from .yaml_tree import MalformedText, Mapping, Mark, Problem, Scalar

HEARTBEATS_PER_ELECTION_TIMEOUT_MIN = 3
EPHEMERAL_PORTS_BEGIN = 32_768


class ParsedSpec(msgspec.Struct, frozen=True):
    """A valid spec with its warnings."""

    spec: Spec
    warnings: list[str]


def read_spec(path: Path) -> ParsedSpec:
    """Read and check a cluster.yaml.

    Raises:
        BadConfiguration: the message has a line for every problem: ``file:line:column: what``.
    """
    try:
        data = path.read_bytes()
    except OSError as error:
        raise BadConfiguration(f"{path}: can't be read: {error.strerror}") from error
    return parse_spec(data, path.name)


def parse_spec(data: bytes, name: str = FILE_NAME) -> ParsedSpec:
    """Parse and check a cluster.yaml; messages refer to it by ``name``."""
    from .yaml_text import parse  # noqa: PLC0415 - `wait` and `schema` need no parser

    try:
        tree = parse(data)
    except MalformedText as error:
        raise configuration_error(name, [error.problem]) from error
    walk = SpecReader()
    if isinstance(tree, Mapping):
        walk.mapping(tree, "", KEYS)
    elif tree is not None:
        text = tree.text if isinstance(tree, Scalar) else ""
        message = "expected keys and values, such as `nodes: 3`"
        walk.problems.append(problem_with(tree.mark, text, message))
    spec = Spec(**walk.values)
    check_combinations(spec, walk)
    if walk.problems:
        raise configuration_error(name, walk.problems)
    warnings = sorted(walk.warnings, key=lambda warning: warning.mark)
    return ParsedSpec(spec, [format_problem(name, warning) for warning in warnings])


def read_scenario_cluster(tree: Mapping, path: str) -> tuple[Spec, SpecReader]:
    """Check the cluster section of a scenario, which has the keys :data:`_SHAPE`."""
    walk = SpecReader()
    walk.mapping(tree, path, {key: KEYS[key] for key in _SHAPE})
    spec = Spec(**walk.values)
    check_combinations(spec, walk)
    return spec, walk


def check_combinations(spec: Spec, walk: SpecReader) -> None:
    """Check conditions between several values."""

    def problem(field: str, message: str) -> None:
        walk.problems.append(Problem(walk.marks.get(field, Mark()), message))

    least = HEARTBEATS_PER_ELECTION_TIMEOUT_MIN * spec.heartbeat_ms
    if spec.election_timeout_min_ms < least:
        field = "election_timeout_min_ms"
        if field not in walk.marks:
            field = "heartbeat_ms"
        problem(
            field,
            f"raft.election_timeout: begins at {spec.election_timeout_min_ms}ms, but must be at "
            f"least 3 heartbeats ({least}ms), or a late heartbeat becomes an election",
        )
    if spec.value_bytes > spec.request_bytes:
        problem(
            "value_bytes" if "value_bytes" in walk.marks else "request_bytes",
            f"limits.value: {format_size(spec.value_bytes)} would never fit in a request "
            f"(limits.request: {format_size(spec.request_bytes)})",
        )
    if spec.snapshot_wal_bytes < spec.segment_bytes:
        field = "segment_bytes" if "snapshot_wal_bytes" not in walk.marks else "snapshot_wal_bytes"
        message = (
            f"storage.snapshot_wal: {format_size(spec.snapshot_wal_bytes)} of log are less than a "
            f"segment ({format_size(spec.segment_bytes)}), and the log is freed by whole segments"
        )
        walk.warnings.append(Problem(walk.marks[field], message))
    if spec.nodes % 2 == 0:
        message = (
            f"nodes: {spec.nodes} tolerate no more failures than {spec.nodes - 1}; "
            "an odd number is better"
        )
        walk.warnings.append(Problem(walk.marks.get("nodes", Mark()), message))
    if spec.base_port is not None and spec.base_port + 3 * PORT_BAND > EPHEMERAL_PORTS_BEGIN:
        message = (
            f"base_port: ports above {EPHEMERAL_PORTS_BEGIN} may be taken at any moment by the "
            "outgoing connections of other programs"
        )
        walk.warnings.append(Problem(walk.marks["base_port"], message))
    check_gateway(spec, walk)


def _loopback(value: Scalar) -> str:
    address = ipv4_address(value)
    if not address.is_loopback:
        raise InvalidValue(
            f"{value.text} is not a loopback address; all nodes run on this host, use 127.0.0.1"
        )
    return str(address)


_port = integer(1024, 65_535 - 3 * PORT_BAND, ", or auto for free ports")


def _base_port(value: Scalar) -> int | None:
    if value.text == "auto":
        return None
    port: int = _port(value)
    return port


def _timeout_range(value: Scalar) -> tuple[int, int]:
    low_text, dash, high_text = value.text.partition("-")
    if not dash:
        raise InvalidValue(
            f"'{shorten(value.text)}' is not a range; each node draws its own timeout, so write "
            "two durations such as 150ms-300ms"
        )
    low, high = parse_duration_ms(low_text), parse_duration_ms(high_text)
    if high <= low:
        raise InvalidValue(
            f"{value.text} is empty; the second must be the longer, as in 150ms-300ms"
        )
    if high > 600_000:
        raise InvalidValue(f"{value.text} is too long; at most 10m")
    return low, high


_ADDRESS = r"(localhost|127(\.[0-9]{1,3}){3})"
_LOOPBACK = Rule(
    _loopback,
    {"type": "string", "pattern": f"^{_ADDRESS}$", "description": "use a loopback address"},
)
_BASE_PORT = Rule(
    _base_port,
    {
        "oneOf": [
            {"type": "integer", "minimum": 1024, "maximum": 65_535 - 3 * PORT_BAND},
            {"const": "auto"},
        ],
        "description": f"use 1024 to {65_535 - 3 * PORT_BAND}, or auto",
    },
)
_TIMEOUT_RANGE = Rule(
    _timeout_range,
    {
        "type": "string",
        "pattern": f"^{DURATION_PATTERN}-{DURATION_PATTERN}$",
        "description": "use two durations up to 10m",
    },
    lambda low, high: f"{low}ms-{high}ms",
)
KEYS: dict[str, Entry] = {
    "cluster": (plain_name, ("cluster",)),
    "nodes": (integer(1, NODES_MAX), ("nodes",)),
    "hosts": (HOSTS, ("hosts",)),
    "host": (_LOOPBACK, ("host",)),
    "base_port": (_BASE_PORT, ("base_port",)),
    "raft": {
        "heartbeat": (
            quantity(parse_duration_ms, 1, 60_000, "use 1ms to 1m"),
            ("heartbeat_ms",),
        ),
        "election_timeout": (
            _TIMEOUT_RANGE,
            ("election_timeout_min_ms", "election_timeout_max_ms"),
        ),
        "detect_disconnects": (boolean, ("detect_disconnects",)),
    },
    "storage": {
        "durability": (
            choice("fsync", "os", "memory"),
            ("durability",),
        ),
        "segment": (
            quantity(parse_size_bytes, 64 * KIB, GIB, "use 64KiB to 1GiB"),
            ("segment_bytes",),
        ),
        "snapshot_wal": (
            quantity(parse_size_bytes, 256 * KIB, 64 * GIB, "use 256KiB to 64GiB"),
            ("snapshot_wal_bytes",),
        ),
        "snapshots_kept": (integer(1, 10), ("snapshots_kept",)),
    },
    "limits": {
        "value": (quantity(parse_size_bytes, 1, 32 * MIB, "use 1B to 32MiB"), ("value_bytes",)),
        "request": (
            quantity(parse_size_bytes, 4 * KIB, 32 * MIB, "use 4KiB to 32MiB"),
            ("request_bytes",),
        ),
        "clients": (integer(1, 1_000_000), ("clients",)),
        "history": (quantity(parse_size_bytes, MIB, GIB, "use 1MiB to 1GiB"), ("history_bytes",)),
    },
    "chaos": {"enabled": (boolean, ("chaos_enabled",))},
    "restart": (choice("on-crash", "never"), ("restart",)),
    "gateway": GATEWAY_KEYS,
    "cache": {
        "max_bytes": (
            quantity(parse_size_bytes, MIB, 64 * 1024 * GIB, "use 1MiB to 64TiB"),
            ("cache_bytes",),
        ),
        "eviction": (choice("volatile-lru", "allkeys-lru", "none"), ("eviction",)),
    },
}
"""Every key with its rule and the fields of :class:`Spec` that it sets."""

_SHAPE = ("nodes", "raft", "storage")
"""Keys that a chaos scenario may set for its cluster."""
