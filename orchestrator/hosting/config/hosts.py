"""The key `hosts` of cluster.yaml, and the option with the same meaning."""

import ipaddress
import re

from .spec import NODES_MAX
from .validation import Rule, shorten

_LABEL = "[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
_HOST = rf"{_LABEL}(\.{_LABEL})*"
_HOST_CHARACTERS_MAX = 253


def parse_hosts(text: str) -> tuple[str, ...]:
    """Return the host names and IPv4 addresses in a text with commas, in lower case.

    Raises:
        ValueError: one is neither, or is there twice, or there are too many.
    """
    hosts = tuple(_parse_host(part.strip()) for part in text.split(",")) if text else ()
    twice = next((host for place, host in enumerate(hosts) if host in hosts[:place]), None)
    if twice is not None:
        raise ValueError(f"{twice} is here twice; each node needs a host of its own")
    if len(hosts) > NODES_MAX:
        raise ValueError(f"{len(hosts)} are too many; a cluster has at most {NODES_MAX} nodes")
    return hosts


def _parse_host(text: str) -> str:
    if re.fullmatch(r"[0-9.]+", text):
        return _parse_address(text)
    if len(text) > _HOST_CHARACTERS_MAX or not re.fullmatch(_HOST, text, re.ASCII):
        raise ValueError(
            f"'{shorten(text)}' is not allowed; use a host name such as n1.example or an IPv4 "
            "address, without a port"
        )
    return text.lower()


def _parse_address(text: str) -> str:
    try:
        address = ipaddress.IPv4Address(text)
    except ValueError:
        raise ValueError(f"'{shorten(text)}' is no IPv4 address") from None
    if address.is_unspecified or address.is_multicast:
        raise ValueError(f"{text} is not the address of a host")
    return str(address)


HOSTS = Rule(
    lambda value: parse_hosts(value.text),
    {
        "type": "array",
        "items": {"type": "string", "pattern": f"^{_HOST}$"},
        "uniqueItems": True,
        "maxItems": NODES_MAX,
        "description": "use a list such as [n1.example, n2.example, n3.example]",
    },
    list,
    takes_list=True,
)
