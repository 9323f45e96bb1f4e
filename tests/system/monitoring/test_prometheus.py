"""Prometheus reads the metrics, and every query of the dashboard has data."""

import contextlib
import json
import re
import shutil
import signal
import socket
import subprocess
import threading
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.client import Client, Conflict
from tests.support.paths import ROOT
from tests.support.programs import program
from tests.support.settling import settle
from tests.support.shell import STABLE_LEADER
from tests.support.waiting import wait_until

DOCS = ROOT / "docs" / "monitoring"
pytestmark = pytest.mark.processes


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return int(listener.getsockname()[1])


def get(port: int, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
        return str(response.read().decode())


@pytest.fixture(scope="module")
def gateway() -> Iterator[int]:
    """The port of a gateway, with a cluster of which one node is stopped."""
    port = free_port()
    shape = f"gateway: {{http: '127.0.0.1:{port}'}}\ncache: {{never_evict: [15]}}\n"
    with TemporaryCluster(shape=shape + STABLE_LEADER) as cluster:
        cluster.up()
        settle(cluster.cluster)
        view = cluster.cluster.wait("ready", seconds=60)
        stopped = next(node.name for node in view.nodes if node.name != view.leader)
        cluster.cluster.stop(stopped)
        is_over = threading.Event()
        load = threading.Thread(target=use, args=(list(cluster.endpoints.values()), is_over))
        load.start()
        yield port
        is_over.set()
        load.join()


def use(endpoints: list[str], is_over: threading.Event) -> None:
    """Write and read, with some failures."""
    with Client(endpoints) as client:
        while not is_over.wait(0.05):
            client.set("colour", b"green")
            client.get("colour")
            client.get("nothing")
            with contextlib.suppress(Conflict):
                client.set("colour", b"blue", if_mod_rev=0)


@pytest.mark.feature("metrics")
def test_each_node_is_shown_and_a_stopped_one_as_down(gateway: int) -> None:
    def written() -> str | None:
        text = get(gateway, "/metrics")
        return text if re.search(r'operation="set",result="ok"\} [1-9]', text) else None

    text = wait_until(written, "a write is counted", pause_s=0.1)

    up = re.findall(r'^raftcache_up\{node="n\d"\} (\S+)$', text, re.MULTILINE)
    assert sorted(up) == ["0.0", "1.0", "1.0"]
    assert "raftcache_gateway_info 1.0" in text
    assert re.search(r'raftcache_follower_contact_seconds\{follower="n\d",node="n\d"\} ', text)
    assert re.search(r'raftcache_fsync_duration_seconds_count\{node="n\d"\} [1-9]', text)


def test_every_query_of_the_dashboard_returns_data(gateway: int, tmp_path: Path) -> None:
    config = (DOCS / "prometheus.yml").read_text().replace("15s", "2s")
    config = config.replace("127.0.0.1:7480", f"127.0.0.1:{gateway}")
    (tmp_path / "prometheus.yml").write_text(config)
    shutil.copy(DOCS / "alerts.yml", tmp_path)
    dashboard = json.loads((DOCS / "grafana.json").read_text())
    queries = {
        target["expr"].replace("$__rate_interval", "1m")
        for panel in dashboard["panels"]
        for target in panel["targets"]
    }
    port = free_port()
    process = subprocess.Popen(
        [
            str(program("prometheus", "system")),
            f"--config.file={tmp_path / 'prometheus.yml'}",
            f"--storage.tsdb.path={tmp_path / 'data'}",
            f"--web.listen-address=127.0.0.1:{port}",
            "--log.level=warn",
        ]
    )
    try:
        for query in sorted(queries):
            wait_until(lambda query=query: has_data(port, query), f"data of {query}", pause_s=0.2)
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait()


def has_data(port: int, query: str) -> bool:
    """Tell whether a query returns a number."""
    path = "/api/v1/query?" + urllib.parse.urlencode({"query": query})
    try:
        result = json.loads(get(port, path))["data"]["result"]
    except OSError:
        return False  # It does not listen yet.
    return any(sample["value"][1] != "NaN" for sample in result)
