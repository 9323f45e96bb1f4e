"""The compose file for a trial on one host."""

import os
import re
import subprocess
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import yaml

from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.render.compose import render_compose
from tests.support.container import instructions

from .checkers import complaints_of

pytest_plugins = ["tests.support.installed"]


def rendered(text=""):
    return render_compose(parse_spec(text.encode()).spec)["compose.yaml"]


def test_health_checks_wait_for_the_longest_replay_on_a_quarter_of_a_processor():
    services = yaml.safe_load(rendered("cache: {max_bytes: 1536MiB}"))["services"]
    of_image = re.search(r"--start-period=(\w+)", instructions("HEALTHCHECK")[0])[1]
    replay_seconds = 1536 * 2**20 / 10e6

    for period in (services["n1"]["healthcheck"]["start_period"], of_image):
        assert int(period.removesuffix("s")) > 4 * replay_seconds


@pytest.mark.slow
def test_compose_accepts_the_file(tmp_path):
    text = rendered()

    def complaints(text):
        (tmp_path / "compose.yaml").write_text(text)
        arguments = ["--quiet", "--builtin-schema", "vendor.compose-spec", "compose.yaml"]
        return complaints_of("check_jsonschema", *arguments, cwd=tmp_path)

    assert complaints(text) == ""
    assert complaints(text.replace("restart:", "restarts:")) != ""


def test_first_line_marks_the_file_as_a_single_host_trial():
    assert rendered().startswith("# A trial setup: all nodes run on this host")


def test_each_node_has_a_volume_and_a_port_of_this_host():
    found = yaml.safe_load(rendered("nodes: 2\nbase_port: 9000"))
    nodes = {name: each for name, each in found["services"].items() if name != "keys"}

    assert [each["ports"] for each in nodes.values()] == [
        ["127.0.0.1:9001:9000"],
        ["127.0.0.1:9002:9000"],
    ]
    assert [each["volumes"][1] for each in nodes.values()] == ["n1:/data", "n2:/data"]
    assert list(found["volumes"]) == ["keys", "n1", "n2"]


@pytest.mark.processes
def test_the_keys_are_created_at_the_first_start_only(programs, tmp_path):
    keys = yaml.safe_load(rendered("nodes: 2"))["services"]["keys"]
    command = [word.replace("/keys", str(tmp_path)) for word in keys["entrypoint"]]
    environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}

    def created():
        subprocess.run(command, env=environment, check=True, capture_output=True)
        return {path.name: path.read_bytes() for path in tmp_path.iterdir()}

    first = created()
    assert {"trusted.json", "node-n1.json", "node-n2.json", "client-admin.json"} <= set(first)
    assert created() == first


def test_the_health_check_has_no_spaces():
    """Podman 4 splits its words there when it gets them from Docker Compose."""
    check = yaml.safe_load(rendered())["services"]["n1"]["healthcheck"]["test"]

    assert not any(" " in word for word in check)


@pytest.mark.processes
@pytest.mark.parametrize(("status", "is_healthy"), [(200, True), (503, False)])
def test_the_health_check_asks_the_node_and_not_a_proxy(status, is_healthy):
    paths = []

    class Node(BaseHTTPRequestHandler):
        def do_GET(self):
            paths.append(self.path)  # A proxy would get the whole URL.
            self.send_response(status)
            self.end_headers()

    *_, program = yaml.safe_load(rendered())["services"]["n1"]["healthcheck"]["test"]
    with HTTPServer(("127.0.0.1", 0), Node) as node:
        address = f"127.0.0.1:{node.server_port}"
        node.timeout = 60
        check = subprocess.Popen(
            [sys.executable, "-c", program.replace("127.0.0.1:7490", address)],
            env={**os.environ, "http_proxy": f"http://{address}", "no_proxy": "localhost"},
        )
        node.handle_request()

    assert (check.wait(60) == 0, paths) == (is_healthy, ["/readyz"])
