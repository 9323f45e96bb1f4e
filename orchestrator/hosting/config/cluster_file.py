"""Reads and checks cluster.yaml, and reports problems with line and column.

The rules of single settings are in :mod:`.table`; rules that involve several settings are here.
"""

import ipaddress
from pathlib import Path

import msgspec

from ...units import format_size
from . import FILE_NAME
from .spec import (
    GATEWAY_OFFSET,
    NODES_MAX,
    PORT_BAND,
    PORTS_REFUSED_BY_BROWSERS,
    REDIS_OFFSET,
    Spec,
)
from .table import TREE
from .validation import (
    SpecReader,
    configuration_error,
    format_problem,
    parse_file,
    problem_with,
    read_file,
)
from .yaml_tree import Mapping, Mark, Problem, Scalar

HEARTBEATS_PER_ELECTION_TIMEOUT_MIN = 3
EPHEMERAL_PORTS_BEGIN = 32_768


class ParsedSpec(msgspec.Struct, frozen=True):
    """A valid spec with its warnings."""

    spec: Spec
    warnings: list[str]


def read_spec(path: Path) -> ParsedSpec:
    """Read and check a cluster.yaml.

    Raises:
        BadConfiguration: the message lists the first problems: ``file:line:column: what``.
    """
    return parse_spec(read_file(path), path.name)


def parse_spec(data: bytes, name: str = FILE_NAME) -> ParsedSpec:
    """Parse and check a cluster.yaml; messages refer to it by ``name``."""
    tree = parse_file(data, name)
    walk = SpecReader()
    if isinstance(tree, Mapping):
        walk.mapping(tree, "", TREE)
    elif tree is not None:
        text = tree.text if isinstance(tree, Scalar) else ""
        message = "expected settings, such as `nodes: 3`"
        walk.problems.append(problem_with(tree.mark, text, message))
    spec = checked_spec(walk)
    if walk.problems:
        raise configuration_error(name, walk.problems)
    warnings = sorted(walk.warnings, key=lambda warning: warning.mark)
    return ParsedSpec(spec, [format_problem(name, warning) for warning in warnings])


def checked_spec(walk: SpecReader) -> Spec:
    """Return the values that were read; add the problems of their combination to ``walk``."""
    spec = Spec(**walk.values)

    def problem(field: str, message: str) -> None:
        walk.problem(walk.marks.get(field, Mark()), message)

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
    if spec.users and spec.authentication:
        problem("users", "users: with `authentication` every user needs a credential; remove one")
    _check_gateway(spec, walk)
    return spec


def _check_gateway(spec: Spec, walk: SpecReader) -> None:
    """Check conditions between the values of the section `gateway` and others."""
    _check_tls(spec, walk)
    _check_plaintext(spec, walk)
    _check_node_routes(spec, walk)
    _check_address(spec, walk, "gateway.http", "gateway", GATEWAY_OFFSET)
    _check_address(spec, walk, "gateway.redis", "redis", REDIS_OFFSET)
    if not spec.gateway_host or spec.base_port is None:
        return
    port = spec.gateway_port or spec.base_port + GATEWAY_OFFSET
    if port in PORTS_REFUSED_BY_BROWSERS:  # no browser opens the live page
        message = f"gateway.http: browsers refuse to open port {port}; use another port"
        walk.warnings.append(Problem(walk.marks["gateway_host"], message))
    if spec.redis_host and port == (spec.redis_port or spec.base_port + REDIS_OFFSET):
        message = f"gateway.redis: {port} is also the port of gateway.http; use another port"
        walk.problem(walk.marks["redis_host"], message)


def _check_address(spec: Spec, walk: SpecReader, name: str, field: str, offset: int) -> None:
    """Check the address of one protocol, whose fields begin with ``field``."""
    host = getattr(spec, f"{field}_host")
    port = getattr(spec, f"{field}_port")
    if port is None:
        return
    mark = walk.marks[f"{field}_port"]
    is_remote = not ipaddress.IPv4Address(host).is_loopback
    if is_remote and not (spec.gateway_certificate or spec.gateway_key or spec.plaintext):
        message = (
            f"{name}: {host} is not a loopback address, so it needs "
            f"`gateway.tls` with `certificate` and `key`; or use {spec.host}:{port}"
        )
        walk.problem(mark, message)
    elif not is_remote and host != spec.host:
        message = f"{name}: the cluster listens on {spec.host}; use {spec.host}:{port}"
        walk.problem(mark, message)
    elif spec.base_port is None:
        message = (
            f"{name}: with `base_port: auto` a free port is chosen for it too, and {port} is"
            " not used; write auto here as well"
        )
        walk.warnings.append(Problem(mark, message))
    else:
        band, k = divmod(port - spec.base_port, PORT_BAND)
        if 0 <= band <= 2 and 1 <= k <= NODES_MAX:
            message = (
                f"{name}: {port} is among the ports of the nodes; {spec.base_port + offset} is not"
            )
            walk.problem(mark, message)


def _check_tls(spec: Spec, walk: SpecReader) -> None:
    files = {"key": spec.gateway_key, "certificate": spec.gateway_certificate}
    missing = [name for name, path in files.items() if not path]
    if len(missing) == 1:
        [given] = files.keys() - missing
        message = f"gateway.tls: `{missing[0]}` is missing: HTTPS needs a certificate and its key"
        walk.problem(walk.marks[f"gateway_{given}"], message)


def _check_plaintext(spec: Spec, walk: SpecReader) -> None:
    if spec.plaintext and spec.gateway_certificate:
        message = "gateway.plaintext: can't be combined with `gateway.tls`; remove one of them"
        walk.problem(walk.marks["plaintext"], message)


def _check_node_routes(spec: Spec, walk: SpecReader) -> None:
    if spec.node_routes != "open" or not spec.needs_tokens:
        return
    cause = "gateway.plaintext" if spec.plaintext else "authentication"
    if spec.gateway_certificate:
        cause = "gateway.tls"
    message = f"gateway.node_routes: with `{cause}` every request needs a token; use token"
    walk.problem(walk.marks["node_routes"], message)
