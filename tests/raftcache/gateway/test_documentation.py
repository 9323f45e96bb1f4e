"""The transcripts and limits of docs/reference/http.md match the gateway."""

import json
import re
import shlex
from http import HTTPStatus
from pathlib import Path

import pytest

from raftcache.gateway.http import (
    event_streams,
    server,
)
from raftcache.gateway.http.responses import _STATUS
from raftcache.gateway.settings import Settings
from tests.support.gateway import gateway_with_store
from tests.support.paths import ROOT

from .fake_command import routes

PAGE = (ROOT / "docs" / "reference/http.md").read_text()
TRANSCRIPTS = re.findall(r"^```console\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
HERE = "http://127.0.0.1:7480"


@pytest.fixture(scope="module")
def page_gateway(tmp_path_factory):
    known = routes(tmp_path_factory.mktemp("page"))
    with gateway_with_store(node_routes=known) as running:
        yield running


def steps():
    """Return every command of the page with what it prints."""
    found = []
    for transcript in TRANSCRIPTS:
        for step in transcript.split("$ ")[1:]:
            command, _, printed = step.partition("\n")
            found.append((command, printed.strip("\n")))
    return found


def curl(running, command):
    """Send the request of a curl command; return the response, and whether it has `-i`."""
    name, *arguments = shlex.split(command)
    assert name == "curl"
    method, target, whole = "GET", "", False
    body: bytes | None = None
    headers: dict[str, str] = {}
    while arguments:
        argument = arguments.pop(0)
        if argument == "-i":
            whole = True
        elif argument == "-X":
            method = arguments.pop(0)
        elif argument == "-H":
            header, _, value = arguments.pop(0).partition(": ")
            headers[header] = value
        elif argument == "--data":
            body = arguments.pop(0).encode()
        else:
            assert argument.startswith(HERE), f"not understood: {argument}"
            target = argument.removeprefix(HERE)
    return running.ask(method, target, body, **headers), whole


def test_documented_transcripts_match_real_responses(page_gateway):
    compared = 0
    for command, printed in steps():
        answer, whole = curl(page_gateway, command)
        head, _, body = printed.partition("\n\n") if whole else ("", "", printed)
        assert answer.body.decode().rstrip("\n") == body, command
        if whole:
            first, *lines = head.split("\n")
            assert int(first.split(" ")[1]) == answer.status, command
            for line in lines:
                name, _, value = line.partition(": ")
                assert answer.headers[name.lower()] == value, command
        compared += 1

    assert compared >= 15


def test_documented_cluster_view_matches_the_real_response(page_gateway):
    [shown] = re.findall(r"^```json cluster\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)

    answered = json.loads(page_gateway.ask("GET", "/api/v1/cluster").body)

    assert shape(json.loads(shown)) == shape(answered)


def shape(value):
    """Return the names in a document, without the values."""
    if isinstance(value, dict):
        return {name: shape(inner) for name, inner in value.items()}
    return [shape(inner) for inner in value] if isinstance(value, list) else None


def test_every_status_that_can_be_answered_is_explained():
    table = PAGE[PAGE.index("| status | meaning") :].split("\n\n")[0]
    named = {int(number) for number in re.findall(r"\b[45]\d\d\b", table)}
    sources = (Path(server.__file__).parent).glob("*.py")
    phrases = re.findall(r"HTTPStatus\.([A-Z_]+)", "".join(path.read_text() for path in sources))
    statuses = {HTTPStatus[phrase].value for phrase in phrases}

    assert {status for status in statuses if status >= 400} <= named
    assert {status.value for status in _STATUS.values()} <= named


def test_the_limits_of_the_page_are_those_of_the_code():
    defaults = Settings(format=1, cluster="", host="", port=0, nodes=[])
    seconds = {
        "the head of a request": defaults.header_timeout_ms,
        "its body": defaults.body_timeout_ms,
        "an idle connection": defaults.keepalive_ms,
        "requests under way": defaults.timeout_ms + defaults.stop_ms,
    }

    for what, milliseconds in seconds.items():
        assert re.search(rf"^\| {what}.*\| {milliseconds // 1000} s", PAGE, re.MULTILINE), what
    assert f"| the path | {server.TARGET_BYTES_MAX // 1024} KiB |" in PAGE
    assert f"{server.HEADER_BYTES_MAX // 1024} KiB each; {server.HEADERS_MAX} headers" in PAGE
    assert f"| connections | {defaults.http_connections:,}," in PAGE
    assert f"| event streams | {defaults.streams};" in PAGE
    assert f"comment every {event_streams.HEARTBEAT_SECONDS:.0f} s" in PAGE
    assert f"waits up to {defaults.timeout_ms // 1000} s" in PAGE
