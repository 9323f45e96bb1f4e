"""Reads the settings of a standalone node from flags, environment variables and a file.

Each setting can be given in all three ways. A flag takes precedence over a variable, and a variable
over the file.
"""

import os
import re
from collections.abc import Callable
from collections.abc import Mapping as AnyMapping
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from raftcache.common.network.addresses import Address
from raftcache.gateway.http.listener import ListenError, parse_listener

from ...admin.addresses import PORT, is_ip_address, parse_address, parse_listen_address
from ...errors import BadConfiguration, UsageError
from ..config.cluster_file import checked_spec
from ..config.spec import NODES_MAX, Spec
from ..config.table import NODE_SECTIONS, NODE_SETTINGS, SETTINGS, TREE
from ..config.users import require_accounts, users_in_variable
from ..config.validation import (
    Check,
    Entry,
    Rule,
    SpecReader,
    boolean,
    configuration_error,
    integer,
    parse_file,
    plain_name,
)
from ..config.yaml_tree import Mapping, Mark, Scalar
from ..folder.paths import describe_non_file
from .variables import setting_variables

VARIABLES = "RAFTCACHE_NODE_"
NAME_LENGTH_MAX = 32
_SAME_PORT = 0
"""Stands for the port of `listen` in the advertised address."""


class NodeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a standalone node."""

    data: str
    listen: Address = Address("127.0.0.1", PORT)
    advertise: Address | None = None
    name: str = ""
    cluster: str = "raftcache"
    join: tuple[Address, ...] = ()
    expect: int | None = None
    keys: str = ""
    http: str = ""
    restore: str = ""
    keep_ttl: bool = False
    spec: Spec = Spec()


def _text(value: Scalar) -> str:
    if not value.text:
        raise ValueError("the value is empty")
    return value.text


def _path(value: Scalar) -> str:
    """Return a path. Shells expand ``~`` in ``--data ~/n1``, but not in ``--data=~/n1``."""
    return os.path.expanduser(_text(value))  # noqa: PTH111 - it keeps the user's spelling


def _addresses(value: Scalar) -> tuple[Address, ...]:
    found = tuple(parse_address(part) for part in _text(value).split(",") if part.strip())
    if len(set(found)) < len(found):
        raise ValueError("an address is listed twice")
    return found


def _http_address(value: Scalar) -> str:
    try:
        parse_listener(value.text)
    except ListenError as error:
        raise ValueError(str(error)) from error
    return value.text


class Flag(NamedTuple):
    """A setting as a flag."""

    entry: tuple[Check, tuple[str, ...]]
    """Its rule, and the fields that it sets."""
    placeholder: str
    meaning: str


def _own(check: Callable[[Scalar], Any], field: str, placeholder: str, *meaning: str) -> Flag:
    return Flag((check, (field,)), placeholder, " ".join(meaning))


OWN_SETTINGS = {
    "data": _own(
        _path, "data", "DIR", "Folder for the data of the node. It is created if it is missing."
    ),
    "listen": _own(
        *(lambda value: parse_listen_address(value.text), "listen", "HOST[:PORT]"),
        f"IP address to listen on, and the port for clients (default: 127.0.0.1:{PORT}). The node",
        "also uses PORT + 100 for other nodes and PORT + 200 for events.",
    ),
    "advertise": _own(
        *(lambda value: parse_address(value.text, _SAME_PORT), "advertise", "HOST[:PORT]"),
        "Address at which other nodes and clients reach this node (default: host and port of",
        "`--listen`).",
    ),
    "name": _own(
        *(plain_name, "name", "NAME"),
        "Name of the node (default: the first part of the advertised host name).",
    ),
    "cluster": _own(
        *(plain_name, "cluster", "NAME"),
        "Name of the cluster (default: raftcache). Nodes of other clusters are refused.",
    ),
    "join": _own(
        *(Rule(_addresses, {}, takes_list=True), "join", "A,B,C"),
        "Addresses of the nodes that create the cluster, or of any of its members.",
    ),
    "expect": _own(
        *(integer(1, NODES_MAX), "expect", "N"),
        "How many nodes the addresses of `--join` belong to (default: one each). A new cluster is",
        "created when all addresses answer, and the folders of all these nodes are empty.",
    ),
    "keys": _own(_path, "keys", "DIR", "Folder with the credentials. Required outside loopback."),
    "http": _own(
        *(_http_address, "http", "HOST:PORT"),
        "Serve `/livez`, `/readyz` and `/metrics` at this address (default: off).",
    ),
    "restore": _own(
        *(_path, "restore", "FILE"),
        "Create the cluster from a snapshot, or from the data folder of a stopped node.",
    ),
    "keep_ttl": _own(
        *(boolean, "keep_ttl", "BOOL"),
        "With `--restore`: do not deduct the time since the snapshot was taken from times to live.",
    ),
}
"""The settings that cluster.yaml does not have."""

_FILE_SETTINGS: dict[str, Entry] = {
    **{name: flag.entry for name, flag in OWN_SETTINGS.items()},
    **{name: TREE[name] for name in ("users", *NODE_SECTIONS)},
}


def flags() -> dict[str, Flag]:
    """Return each flag by its name without dashes."""
    found = {name.replace("_", "-"): flag for name, flag in OWN_SETTINGS.items()}
    for row in (SETTINGS["users"], *NODE_SETTINGS):
        placeholder = row.setting.name.rpartition(".")[2].upper()
        found[row.flag] = Flag((row.rule, row.fields), placeholder, row.setting.description)
    return found


def variable_of(flag: str) -> str:
    """Return the environment variable that is equivalent to a flag."""
    return VARIABLES + flag.upper().replace("-", "_")


def read_options(
    given: AnyMapping[str, str | None],
    environment: AnyMapping[str, str],
    file: str | None,
    warn: Callable[[str], None] = print,
) -> NodeOptions:
    """Return the settings from flags, variables and the file.

    Raises:
        BadConfiguration: the message has a line for each problem, and names the source.
    """
    values = _read_file(Path(file)) if file else {}
    problems: list[str] = []
    known = flags()
    own = setting_variables(
        environment, VARIABLES, list(map(variable_of, (*known, "config"))), warn
    )
    if given.get("users") is None and variable_of("users") not in own:
        values |= {"users": users} if (users := users_in_variable(environment)) else {}
    for sources in (
        {variable_of(flag): (flag, own.get(variable_of(flag))) for flag in known},
        {f"--{flag}": (flag, given.get(flag)) for flag in known},
    ):
        reader = SpecReader()
        for label, (flag, text) in sources.items():
            if text is not None:
                reader.leaf(Scalar(Mark(), text, quoted=False), label, known[flag].entry)
        problems += [problem.message for problem in reader.problems]
        values |= reader.values
    if problems:
        raise BadConfiguration("\n".join(problems))
    options = _combined(values)
    require_accounts(options.spec.users)
    if options.spec.users and options.keys:
        warn("warning: `users` is not used, because with --keys every user needs a credential")
    return options


def _read_file(path: Path) -> dict[str, Any]:
    try:
        tree = parse_file(path.read_bytes(), path.name)
    except OSError as error:
        reason = describe_non_file(path) if isinstance(error, IsADirectoryError) else error.strerror
        raise BadConfiguration(f"{path}: can't be read: {reason}") from error
    reader = SpecReader()
    if isinstance(tree, Mapping):
        reader.mapping(tree, "", _FILE_SETTINGS)
    elif tree is not None:
        reader.problem(tree.mark, "expected settings, such as `data: DIR`")
    if reader.problems:
        raise configuration_error(path.name, reader.problems)
    return reader.values


def _combined(values: dict[str, Any]) -> NodeOptions:
    own = {name: value for name, value in values.items() if name in OWN_SETTINGS}
    walk = SpecReader()
    walk.values = {name: value for name, value in values.items() if name not in OWN_SETTINGS}
    walk.marks = dict.fromkeys(walk.values, Mark())
    spec = checked_spec(walk)
    if walk.problems:
        raise BadConfiguration("\n".join(problem.message for problem in walk.problems))
    if "data" not in own:
        raise UsageError(
            "--data is missing: it names the folder for the data of this node",
            hint="raftcache node --data DIR",
        )
    return _with_defaults(NodeOptions(**own, spec=spec))


def _with_defaults(options: NodeOptions) -> NodeOptions:
    """Derive what was not given, and check what depends on each other.

    Raises:
        BadConfiguration: see :func:`read_options`.
    """
    advertise = options.advertise or options.listen
    if advertise.is_wildcard:
        raise BadConfiguration(
            f"--advertise is missing: {advertise.host} stands for all addresses of this host, and "
            "other nodes need a specific address to reach this node",
            hint="--advertise n1.example",
        )
    if advertise.port == _SAME_PORT:
        advertise = advertise._replace(port=options.listen.port)
    join = options.join or (advertise,)
    expect = options.expect or len(join)
    if expect > len(join):
        raise BadConfiguration(
            f"--expect {expect} needs the addresses of {expect} nodes in --join, and there are "
            f"{len(options.join)}: otherwise a node that has lost its disk could create a second "
            "cluster",
            hint="--join n1.example,n2.example,n3.example",
        )
    return msgspec.structs.replace(
        options,
        advertise=advertise,
        join=join,
        expect=expect,
        name=options.name or _name_of(advertise),
    )


def _name_of(address: Address) -> str:
    """Return the first part of a host name; for an IP address, all of it and the port."""
    if is_ip_address(address.host):
        return re.sub(r"[.:]+", "-", f"{address.host}:{address.port}").strip("-")
    return address.host.partition(".")[0][:NAME_LENGTH_MAX]
