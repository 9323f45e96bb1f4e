"""Follows the guide "Move from Redis", and kills the leader during each copy."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from orchestrator.admin.data.client import OneShotClient
from orchestrator.hosting.config.spec import REDIS_OFFSET
from tests.support.pages import calls, programs
from tests.support.paths import ROOT
from tests.support.shell import cluster_in

pytestmark = pytest.mark.processes

GUIDE = ROOT / "docs" / "guides" / "move-from-redis.md"
SHOWN_REDIS = "redis://127.0.0.1:6379"
SHOWN_GATEWAY = "redis://127.0.0.1:7479"
SITE_CLUSTER = """
nodes: 1
base_port: auto
gateway: {redis: auto}
cache: {never_evict: [0, 1, 15]}
"""
"""The site uses only job databases, so that no command times out on a busy host."""
PATIENCE = """
CACHES["default"]["OPTIONS"] = CELERY_BROKER_TRANSPORT_OPTIONS = {"socket_timeout": 120}
CELERY_BROKER_CONNECTION_TIMEOUT = 120
"""


def wait_until_ready(shell):
    shell.status("ok")


def run_site(folder, settings, *arguments):
    (folder / "shop_settings.py").write_text(settings + PATIENCE)
    variables = {"PYTHONPATH": str(folder), "DJANGO_SETTINGS_MODULE": "shop_settings"}
    command = [sys.executable, "-B", "-P", Path(__file__).with_name("shop.py"), *arguments]
    return subprocess.check_output(command, env=os.environ | variables, text=True).strip()


def test_site_moves_and_returns_with_its_sessions_and_tasks(tmp_path, source):
    check, up, copy, back, *_ = (
        [word.replace(SHOWN_REDIS, source.url) for word in call] for call in calls(GUIDE)
    )
    [settings] = programs(GUIDE)
    on_redis = settings.replace("/15", "/0").replace(SHOWN_GATEWAY, source.url)
    run_site(tmp_path, on_redis, "send", "1")
    with cluster_in(tmp_path, SITE_CLUSTER) as shell:
        assert shell.document(*check)["job_databases"] == [{"database": 15, "systems": ["Celery"]}]
        shell.document(*up)
        wait_until_ready(shell)
        shell.document(*copy)
        base_port = int(shell.remembered()["nodes"][0]["client"].rpartition(":")[2]) - 1
        gateway = f"redis://127.0.0.1:{base_port + REDIS_OFFSET}"
        on_cluster = settings.replace(SHOWN_GATEWAY, gateway)
        assert run_site(tmp_path, on_cluster, "work") == "2"
        run_site(tmp_path, on_cluster, "send", "2")
        source.run("FLUSHALL")
        shell.document(*back)
    assert run_site(tmp_path, on_redis, "work") == "4"
    shell.document(*check)  # Redis has now seen the commands of a worker too.


def test_round_trip_is_equal_if_the_leader_dies_during_each_copy(
    tmp_path, source, target, monkeypatch
):
    source.fill()
    source.run(("RPUSH", "backlog", *range(12_000)))
    send = OneShotClient.send
    requests, killed = [], []

    def kill_within_the_backlog(client, spec, timeout=None):
        if any(
            one.get("key") == b"redis/0/backlog" for one in spec.fields.get("ops", [spec.fields])
        ):
            requests.append(spec)
            if len(requests) == 2:
                killed.append(client.sender.node)
                shell.document("kill", killed[-1])
        return send(client, spec, timeout)

    monkeypatch.setattr(OneShotClient, "send", kill_within_the_backlog)
    with cluster_in(tmp_path, "nodes: 3\nbase_port: auto") as shell:
        wait_until_ready(shell)
        shell.document("import", source.url, "--timeout", "2m")
        shell.document("start")
        wait_until_ready(shell)
        requests.clear()
        shell.document("export", target.url, "--timeout", "2m")
    assert len(killed) == 2
    assert target.contents() == source.contents()
