"""The section `gateway` of cluster.yaml."""

import ipaddress
import re
from typing import Final

from .spec import GATEWAY_OFFSET, NODES_MAX, PORT_BAND, PORTS_REFUSED_BY_BROWSERS, Spec
from .validation import Entry, InvalidValue, Rule, SpecReader, choice, integer, shorten
from .yaml_tree import Problem, Scalar

_HOST_NAME: Final = r"[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?"


def check_gateway(spec: Spec, walk: SpecReader) -> None:
    """Check conditions between the values of this section and others."""
    _check_tls(spec, walk)
    _check_browsers(spec, walk)
    port = spec.gateway_port
    if port is None:
        return
    mark = walk.marks["gateway_port"]
    is_remote = not ipaddress.IPv4Address(spec.gateway_host).is_loopback
    if is_remote and not (spec.gateway_certificate or spec.gateway_key):
        message = (
            f"gateway.http: {spec.gateway_host} is not a loopback address, so it needs "
            f"`gateway.tls` with `certificate` and `key`; or use {spec.host}:{port}"
        )
        walk.problems.append(Problem(mark, message))
    elif not is_remote and spec.gateway_host != spec.host:
        message = f"gateway.http: the cluster lives at {spec.host}; use {spec.host}:{port}"
        walk.problems.append(Problem(mark, message))
    elif spec.base_port is None:
        message = (
            f"gateway.http: with `base_port: auto` a free port is chosen for it too, and {port} is"
            " not used; write auto here as well"
        )
        walk.warnings.append(Problem(mark, message))
    else:
        band, k = divmod(port - spec.base_port, PORT_BAND)
        if 0 <= band <= 2 and 1 <= k <= NODES_MAX:
            message = (
                f"gateway.http: {port} is among the ports of the nodes; "
                f"{spec.base_port + GATEWAY_OFFSET} is not"
            )
            walk.problems.append(Problem(mark, message))


def _check_browsers(spec: Spec, walk: SpecReader) -> None:
    """Warn if no browser opens the live page."""
    if not spec.gateway_host or spec.base_port is None:
        return
    port = spec.gateway_port or spec.base_port + GATEWAY_OFFSET
    if port in PORTS_REFUSED_BY_BROWSERS:
        message = f"gateway.http: browsers refuse to open port {port}; use another one"
        walk.warnings.append(Problem(walk.marks["gateway_host"], message))


def _check_tls(spec: Spec, walk: SpecReader) -> None:
    files = {"key": spec.gateway_key, "certificate": spec.gateway_certificate}
    missing = [name for name, path in files.items() if not path]
    if len(missing) == 1:
        [given] = files.keys() - missing
        message = f"gateway.tls: `{missing[0]}` is missing: HTTPS needs a certificate and its key"
        walk.problems.append(Problem(walk.marks[f"gateway_{given}"], message))
    elif not missing and spec.node_routes == "open":
        message = "gateway.node_routes: with `gateway.tls` every request needs a token; use token"
        walk.problems.append(Problem(walk.marks["node_routes"], message))


def ipv4_address(value: Scalar) -> ipaddress.IPv4Address:
    """Return an IPv4 address, which may be written as `localhost`."""
    try:
        return ipaddress.IPv4Address(value.text.replace("localhost", "127.0.0.1"))
    except ValueError:
        raise InvalidValue(f"'{shorten(value.text)}' is no IPv4 address; use 127.0.0.1") from None


def _address(value: Scalar) -> tuple[str, int | None]:
    if value.text == "auto":
        return "127.0.0.1", None
    host, colon, port = value.text.rpartition(":")
    if not colon:
        raise InvalidValue(
            f"'{shorten(value.text)}' is no address and port; use 127.0.0.1:7480 or auto"
        )
    number: int = integer(1024, 65_535, " after the colon")(Scalar(value.mark, port, quoted=False))
    return str(ipv4_address(Scalar(value.mark, host, quoted=False))), number


def _path(value: Scalar) -> str:
    if not value.text:
        raise InvalidValue("the value is missing; expected the path of a file")
    return value.text


def parse_names(text: str) -> tuple[str, ...]:
    """Return the host names in a list that is separated by commas.

    Raises:
        InvalidValue: one of them is no host name.
    """
    names = [name.strip() for name in text.split(",")]
    for name in names:
        if not re.fullmatch(_HOST_NAME, name, re.ASCII):
            raise InvalidValue(
                f"'{shorten(name)}' is no host name; use names without a port, such as "
                "[cache.example, 192.0.2.7]"
            )
    return tuple(names)


_HTTP = Rule(
    _address,
    {
        "type": "string",
        "pattern": r"^(auto|(localhost|[0-9]{1,3}(\.[0-9]{1,3}){3}):[0-9]{4,5})$",
        "description": "use an address and port such as 127.0.0.1:7480, or auto",
    },
)

_FILE = Rule(_path, {"type": "string", "minLength": 1, "description": "use the path of a file"})
_NAMES = Rule(
    lambda value: parse_names(value.text),
    {
        "type": "array",
        "items": {"type": "string", "pattern": f"^{_HOST_NAME}$"},
        "description": "use a list of host names",
    },
    list,
    takes_list=True,
)

GATEWAY_KEYS: dict[str, Entry] = {
    "http": (_HTTP, ("gateway_host", "gateway_port")),
    "tls": {
        "certificate": (_FILE, ("gateway_certificate",)),
        "key": (_FILE, ("gateway_key",)),
    },
    "names": (_NAMES, ("gateway_names",)),
    "node_routes": (choice("token", "open", "off"), ("node_routes",)),
}
