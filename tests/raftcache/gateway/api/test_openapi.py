"""The OpenAPI description is complete, and matches the responses."""

import json
import re
import socket
import subprocess
from pathlib import Path
from urllib.request import urlopen

import msgspec
import pytest

from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.gateway.api.data_routes import (
    Batch,
    Transaction,
)
from raftcache.gateway.api.node_routes import Wanted
from tests.support.effort import scaled
from tests.support.gateway import gateway_with_store
from tests.support.programs import program

NOT_TESTED = "^/api/v1/(node|command|events|watch|proof|browser)"
"""Routes that change the cluster, streams, which never end, and the routes of the live page."""
WRITE_BY_POST = "^/api/v1/(incr|batch|txn|key/{key}/)"
"""In sequences of requests, schemathesis expects 404 for a deleted key. It does not know that these
routes write the key again."""


@pytest.fixture(scope="module")
def document():
    with gateway_with_store() as running:
        return json.loads(running.ask("GET", "/openapi.json").body)


@pytest.mark.completeness
def test_every_route_is_described_with_its_errors(document):
    paths = document["paths"]
    operations = [one for path in paths.values() for one in path.values()]

    assert {"/api/v1/key/{key}", "/api/v1/watch", "/openapi.json", "/metrics"} <= set(paths)
    assert list(paths["/api/v1/key/{key}"]) == ["get", "put", "delete"]
    assert paths["/api/v1/node"]["post"]["security"] == [{"token": []}]
    assert all({"400", "403", "503"} <= set(one["responses"]) for one in operations)
    names = [one["operationId"] for one in operations]
    assert len(names) == len(set(names))


def test_every_reference_leads_somewhere(document):
    references = set(re.findall(r'"\$ref": "#/components/(\w+)/(\w+)"', json.dumps(document)))

    assert len(references) > 20
    assert all(name in document["components"][kind] for kind, name in references)


@pytest.mark.parametrize(
    ("path", "kind"),
    [("/api/v1/batch", Batch), ("/api/v1/txn", Transaction), ("/api/v1/node", Wanted)],
)
def test_examples_of_bodies_are_accepted(document, path, kind):
    body = document["paths"][path]["post"]["requestBody"]["content"]["application/json"]

    assert msgspec.convert(body["example"], kind)


@pytest.fixture(scope="module")
def address():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{listener.getsockname()[1]}"
    with TemporaryCluster(1, shape=f"gateway: {{http: '{address}'}}\n") as cluster:
        cluster.up()
        yield f"http://{address}"


def without_fences(address):
    """Return the description without the parameters of fences.

    OpenAPI can't say that one of them needs the other, and a random fence refuses every write.
    """
    with urlopen(f"{address}/openapi.json") as response:  # noqa: S310 - our own gateway
        document = json.load(response)
    for methods in document["paths"].values():
        for about in methods.values():
            about["parameters"] = [one for one in about["parameters"] if "fence" not in one["name"]]
    return document


@pytest.mark.processes
@pytest.mark.parametrize(
    ("phases", "examples", "left_out"),
    [
        ("examples,coverage,fuzzing", 3, NOT_TESTED),
        ("stateful", scaled(10), f"{NOT_TESTED}|{WRITE_BY_POST}"),
    ],
    ids=["requests", "sequences"],
)
def test_schemathesis_finds_no_failures(phases, examples, left_out, address, tmp_path):
    described = tmp_path / "openapi.json"
    described.write_text(json.dumps(without_fences(address)))
    run = subprocess.run(
        [
            *(
                program("schemathesis", "python"),
                "--config-file",
                Path(__file__).with_name("schemathesis.toml"),
            ),
            *("run", described, "--url", address, "--exclude-path-regex", left_out),
            *("--checks", "all", "--seed", "1", "--max-examples", str(examples), "--no-color"),
            *("--phases", phases),
            *("--generation-database", "none", "--continue-on-failure"),
        ],
        cwd=tmp_path,  # It stores what it finds in the current folder.
        capture_output=True,
        text=True,
        check=False,
    )

    assert run.returncode == 0, run.stdout
