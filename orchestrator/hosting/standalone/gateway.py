"""Reads the settings of a gateway for nodes that `up` has not started.

Each setting is a flag or an environment variable; a flag takes precedence.
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from raftcache.common.formats.key_files import is_loopback
from raftcache.common.process.environment import read_variable
from raftcache.errors import RaftCacheError
from raftcache.gateway.http.listener import parse_listener
from raftcache.gateway.settings import SETTINGS_FORMAT, Address, NodeRoutes, Settings, Tls

from ...admin.addresses import parse_endpoints
from ...display import shell_word
from ...errors import BadConfiguration, UsageError
from ..config.spec import Spec
from ..config.syntax import parse_names
from ..config.table import SETTINGS
from ..config.users import require_accounts, users_in_variable
from ..config.yaml_tree import Mark, Scalar
from ..folder.paths import Paths
from .variables import setting_variables

VARIABLES: Final = "RAFTCACHE_GATEWAY_"
LISTEN: Final = "127.0.0.1:7480"
FLAGS: Final = {
    "listen": ("HOST:PORT", f"where to serve HTTP (default: {LISTEN})"),
    "redis": ("HOST:PORT", "where to serve Redis' protocol (default: nowhere)"),
    "redis-advertise": (
        "HOST:PORT",
        "what SENTINEL tells clients (default: the first of --names, or the address they reached)",
    ),
    "tls-certificate": ("FILE", "certificate for TLS in PEM format; required outside loopback"),
    "tls-key": ("FILE", "key of the certificate"),
    "tokens": ("FILE", "tokens that requests need; created if missing, required outside loopback"),
    "users": ("A,B,C", "further local users who may connect, or `all`; also in RAFTCACHE_USERS"),
    "names": ("A,B,C", "host names by which clients reach the gateway, besides its address"),
    "limits-value": ("SIZE", "largest value, as set on the nodes (default: 1MiB)"),
    "limits-clients": ("COUNT", "connections for Redis' protocol (default: 10000)"),
    "cache-never-evict": (
        "A,B,C",
        "the job databases, as set on the nodes; used until a node answers (default: none)",
    ),
    "large-transactions": (
        "MODE",
        "`split` runs bulk calls of Redis clients beyond the limits key by key (default: refuse)",
    ),
    "unconfirmed-pops": (
        "MODE",
        "if the gateway dies, `return` (requeue) or `drop` unacknowledged pops (default: return)",
    ),
}
"""The flags that only this command has, with their placeholders and meanings."""
_GENERAL: Final = {"endpoints": "RAFTCACHE_ENDPOINTS", "key": "RAFTCACHE_KEY"}
"""Flags of all commands, with the variables that count if the gateway's own are not set."""


def variable_of(flag: str) -> str:
    """Return the environment variable that is equivalent to a flag."""
    return VARIABLES + flag.upper().replace("-", "_")


def read_gateway_settings(
    given: Mapping[str, str | None],
    environment: Mapping[str, str],
    warn: Callable[[str], None] = print,
) -> Settings:
    """Return the settings from these flags and variables.

    Raises:
        UsageError: the endpoints of the nodes are missing.
        BadConfiguration: a value is not allowed, or a required value is missing.
    """
    values = _flag_values(given, environment, warn)
    if not values["endpoints"]:
        raise UsageError(
            "--endpoints is missing: it names one or several nodes of the cluster",
            hint="raftcache gateway --endpoints n1.example,n2.example,n3.example",
        )
    try:
        host, port = parse_listener(values["listen"] or LISTEN)
        redis, advertised = (
            Address(*parse_listener(values[flag])) if values[flag] else None
            for flag in ("redis", "redis-advertise")
        )
        value_bytes = _setting("limits.value", "limits-value", values)
        connections = _setting("limits.clients", "limits-clients", values)
        large_transactions = _setting("gateway.large_transactions", "large-transactions", values)
        unconfirmed_pops = _setting("gateway.unconfirmed_pops", "unconfirmed-pops", values)
        never_evict = _setting("cache.never_evict", "cache-never-evict", values)
        users = _users(values, environment, warn)
        seeds = parse_endpoints(values["endpoints"])
        names = parse_names(values["names"]) if values["names"] else ()
    except (RaftCacheError, ValueError) as error:
        raise BadConfiguration(str(error)) from error
    _require_protection(host, values)
    if redis is not None:
        _require_protection(redis.host, values)
    elif advertised is not None:
        raise BadConfiguration("--redis is missing: --redis-advertise needs it")
    key = str(Path(values["key"]).absolute()) if values["key"] else ""
    if key and not values["tokens"]:
        _refuse_credential_of_shared_host(Path(key))
    files = Tls(values["tls-certificate"], values["tls-key"])
    return Settings(
        format=SETTINGS_FORMAT,
        cluster="",
        host=host,
        port=port,
        nodes=[],
        value_bytes=value_bytes,
        connections=connections,
        large_transactions=large_transactions,
        unconfirmed_pops=unconfirmed_pops,
        never_evict=list(never_evict),
        redis=redis,
        redis_advertised=advertised,
        seeds=list(seeds),
        key=key,
        tls=files if files.certificate else None,
        tokens_file=values["tokens"],
        users=users,
        names=list(names),
        node_routes=NodeRoutes(
            access="token" if values["tokens"] else "off",
            command=_command(seeds, key),
            reason="changes of the cluster need a token: start the gateway with --tokens",
        ),
    )


def _flag_values(
    given: Mapping[str, str | None], environment: Mapping[str, str], warn: Callable[[str], None]
) -> dict[str, str]:
    """Return the value of each flag, from the command line or else from its variable."""
    own = setting_variables(
        environment, VARIABLES, list(map(variable_of, (*FLAGS, *_GENERAL))), warn
    )
    return {
        flag: given.get(flag)
        or own.get(variable_of(flag))
        or read_variable(_GENERAL.get(flag, ""), environment)
        for flag in (*FLAGS, *_GENERAL)
    }


def _setting(name: str, flag: str, values: Mapping[str, str]) -> Any:
    """Return the value of a flag that has the rule and the default of a setting of cluster.yaml."""
    row = SETTINGS[name]
    try:
        return row.rule(Scalar(Mark(), values[flag] or row.text(Spec()), quoted=False))
    except ValueError as error:
        raise ValueError(f"--{flag}: {error}") from None


def _users(
    values: Mapping[str, str], environment: Mapping[str, str], warn: Callable[[str], None]
) -> tuple[str, ...]:
    """Return the users of the flag, or else those of the variable that all processes read."""
    users: tuple[str, ...] = _setting("users", "users", values)
    require_accounts(users, "--users")
    if not values["users"]:
        users = users_in_variable(environment)
    if users and values["tokens"]:
        warn("warning: `users` is not used, because with --tokens every user needs a token")
    return users


def _require_protection(host: str, values: Mapping[str, str]) -> None:
    """Require what protects a gateway that other hosts can reach."""
    needed = {"tls-certificate", "tls-key", "tokens"}
    has_tls = values["tls-certificate"] or values["tls-key"]
    missing = sorted(f"--{flag}" for flag in needed if not values[flag])
    if missing and (has_tls or not is_loopback(host)):
        why = "HTTPS needs it" if is_loopback(host) else f"other hosts can reach {host}"
        raise BadConfiguration(
            f"{', '.join(missing)} {'is' if len(missing) == 1 else 'are'} missing: {why}",
            hint="raftcache gateway --help",
        )


def _refuse_credential_of_shared_host(key: Path) -> None:
    """Keep a gateway without tokens from opening a cluster that has ``authentication``."""
    paths = Paths(key.parent.parent, None)
    if key.parent == paths.credentials and paths.cluster_json.exists():
        raise BadConfiguration(
            "--tokens is missing: the cluster has `authentication`, but this gateway would serve "
            "all users of the host",
            hint=f"--tokens {shell_word(paths.tokens)}   uses the tokens of the cluster",
        )


def _command(seeds: Sequence[str], key: str) -> list[str]:
    """Return the command by which the gateway changes the cluster."""
    package = (__package__ or "").partition(".")[0]
    keys = ["--key", key] if key else []
    place = ["--endpoints", ",".join(seeds), *keys]
    return [sys.executable, "-P", "-m", f"{package}.cli", *place]
