"""A small XML-RPC client for supervisord's Unix socket.

Importing ``xmlrpc.client`` of the standard library would delay every command by 40 ms. This module
supports the types that these calls use, and opens a new connection for each call.
"""

import socket
from collections.abc import Callable
from typing import Any
from xml.etree import ElementTree as ET

TIMEOUT_SECONDS = 10.0


class Fault(Exception):  # noqa: N818 - named for the fact
    """supervisord refused a call; ``number`` is the fault code."""

    def __init__(self, number: int, text: str) -> None:
        super().__init__(f"supervisord: {text}")
        self.number = number


class Unreachable(Exception):  # noqa: N818 - named for the fact
    """supervisord does not answer on its socket."""


def call(
    path: str,
    method: str,
    *arguments: str | bool,
    accept: Callable[[socket.socket], bool] = lambda _: True,
) -> Any:
    """Call a method of the supervisord that listens at ``path``.

    ``accept`` gets the connection first, and returns whether it leads to the right supervisord.

    Raises:
        Unreachable: supervisord does not answer, or ``accept`` returned False.
        Fault: supervisord refused.
    """
    values = "".join(f"<param><value>{_encode(value)}</value></param>" for value in arguments)
    body = f"<methodCall><methodName>{method}</methodName><params>{values}</params></methodCall>"
    data = body.encode()
    head = (
        "POST /RPC2 HTTP/1.0\r\nHost: localhost\r\nContent-Type: text/xml\r\n"
        f"Content-Length: {len(data)}\r\n\r\n"
    )
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
            connection.settimeout(TIMEOUT_SECONDS)
            connection.connect(path)
            if not accept(connection):
                raise Unreachable(f"{path}: this supervisord belongs to another folder")
            connection.sendall(head.encode() + data)
            reply = b"".join(iter(lambda: connection.recv(65_536), b""))
    except OSError as error:
        raise Unreachable(f"{path}: {error}") from error
    status, _, payload = reply.partition(b"\r\n\r\n")
    if b" 200 " not in status.split(b"\r\n", 1)[0]:
        raise Unreachable(f"{path}: answered {status[:60]!r}")
    try:
        [answer] = ET.fromstring(payload)  # noqa: S314 - of our own process
    except (ET.ParseError, ValueError) as error:
        raise Unreachable(f"{path}: the answer is not valid XML: {error}") from error
    value = next(answer.iter("value"))
    if answer.tag == "fault":
        fault = _decode(value)
        raise Fault(fault["faultCode"], fault["faultString"])
    return _decode(value)


def _encode(value: str | bool) -> str:  # noqa: FBT001 - one of XML-RPC's types
    if isinstance(value, bool):
        return f"<boolean>{int(value)}</boolean>"
    escaped = value.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    return f"<string>{escaped}</string>"


def _decode(value: ET.Element) -> Any:
    """Return the content of a ``value`` element."""
    if not len(value):
        return value.text or ""
    typed = value[0]
    match typed.tag:
        case "array":
            return [_decode(item) for item in typed.iterfind("data/value")]
        case "struct":
            return {member.findtext("name"): _decode(member[1]) for member in typed}
        case "int" | "i4" | "boolean":
            return int(typed.text or "")
        case _:
            return typed.text or ""
