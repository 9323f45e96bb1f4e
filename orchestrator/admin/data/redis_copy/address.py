"""Parses the URL of a Redis server, including its credentials and TLS options.

Error messages never quote the URL, because it may contain a password.
"""

import os
import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qsl, unquote, unquote_to_bytes

from ....errors import UsageError

PASSWORD_VARIABLES: Final = ("REDIS_PASSWORD", "REDISCLI_AUTH")
_DEFAULT_PORT: Final = 6379
_URL: Final = re.compile(
    r"(?:redis|valkey)(?P<tls>s?)://"
    r"(?:(?P<user>[^:?]*)(?::(?P<password>(?:(?![?&]password=).)*))?@)?"
    r"(?P<host>[\w.-]+|\[[0-9a-f:.]+\])(?::(?P<port>[0-9]{1,5}))?"
    r"(?:/(?P<database>[0-9]*)/?)?(?:\?(?P<query>.*))?",
    re.IGNORECASE,
)
_TLS_FILES: Final = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
_OPTIONS: Final = ("db", "username", "password", *_TLS_FILES, "ssl_cert_reqs", "ssl_check_hostname")
_IGNORED_OPTIONS: Final = ("socket_", "health_check_", "retry_", "protocol", "decode_responses")
"""The prefixes of URL options that only tune a client's connections, and are ignored."""


@dataclass(frozen=True)
class RedisAddress:
    """Where a Redis server is, and how to log in."""

    host: str
    port: int
    database: int | None
    """The database that the URL selects, or None for all databases."""
    tls: dict[str, Any] | None
    """The TLS options for redis-py, or None without TLS."""
    has_options: bool
    """Whether the URL has a query, so that another option follows ``&`` instead of ``?``."""
    user: str = field(repr=False)
    password: bytes = field(repr=False)

    def __str__(self) -> str:
        """Return the URL without credentials and options."""
        scheme = "redis" if self.tls is None else "rediss"
        path = "" if self.database is None else f"/{self.database}"
        return f"{scheme}://{self.host}:{self.port}{path}"


def is_url(text: str) -> bool:
    """Return whether an argument names a server instead of a file."""
    return re.match(r"[A-Za-z][A-Za-z+-]*://", text) is not None


def parse_url(url: str) -> RedisAddress:
    """Return the address in a URL. A missing password is taken from the environment."""
    found = _URL.fullmatch(url)
    if found is None:
        raise _invalid("the format is not recognized")
    port = int(found["port"] or _DEFAULT_PORT)
    if not 0 < port < 2**16:
        raise _invalid("the port must be from 1 to 65535")
    options = dict(parse_qsl(found["query"] or ""))
    if not all(name in _OPTIONS or name.startswith(_IGNORED_OPTIONS) for name in options):
        raise _invalid(f"the only options are {', '.join(_OPTIONS)}")
    if not found["tls"] and any(name.startswith("ssl_") for name in options):
        raise _invalid("the options for TLS need rediss://")
    database = options.get("db", found["database"])
    if database and not re.fullmatch(r"[0-9]{1,9}", database):
        raise _invalid("the database must be a number")
    passwords = (
        unquote_to_bytes(os.fsencode(found["password"] or "")),
        os.fsencode(options.get("password", "")),
        *(os.fsencode(os.environ.get(name, "")) for name in PASSWORD_VARIABLES),
    )
    return RedisAddress(
        host=found["host"],
        port=port,
        database=int(database) if database else None,
        tls=_tls_options(options) if found["tls"] else None,
        has_options=found["query"] is not None,
        user=unquote(found["user"] or "") or options.get("username", ""),
        password=next(filter(None, passwords), b""),
    )


def _tls_options(options: dict[str, str]) -> dict[str, Any]:
    """Verify the certificate and the host name by default, with every version of redis-py."""
    files: dict[str, str] = {name: options[name] for name in _TLS_FILES if name in options}
    for name, path in files.items():
        if not os.access(path, os.R_OK) or Path(path).is_dir():
            raise UsageError(f"the file of the option {name} can't be read: {path}")
    if "ssl_keyfile" in files and "ssl_certfile" not in files:
        raise UsageError("the option ssl_keyfile needs ssl_certfile, the client's certificate")
    verifies = options.get("ssl_cert_reqs", "").lower() not in {"none", "cert_none"}
    checks_name = options.get("ssl_check_hostname", "").lower() not in {"false", "no", "0"}
    return {
        **files,
        "ssl_cert_reqs": "required" if verifies else "none",
        "ssl_check_hostname": verifies and checks_name,
    }


def _invalid(reason: str) -> UsageError:
    return UsageError(
        f"the URL of Redis is invalid: {reason}",
        hint="write redis://HOST:PORT or redis://HOST:PORT/DATABASE, and rediss:// for TLS",
    )
