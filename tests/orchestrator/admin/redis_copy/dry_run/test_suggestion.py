"""The suggested lines fit the user's cluster.yaml, and a second dry run approves them."""

from contextlib import closing
from pathlib import Path

import pytest

from orchestrator.hosting.config.cluster_file import read_spec
from orchestrator.hosting.config.example import example
from orchestrator.hosting.processes.ports import reserve_ports
from tests.support.shell import run_here

from ..servers import problems
from .sites import DAY, JOB, apply_suggestion, dry_run, printed, suggested_lines

pytestmark = pytest.mark.processes

FILES = {
    "shipped": example(),
    "empty": "",
    "without sections": "nodes: 1\n",
    "empty sections": "cache:\ngateway:\n",
    "other indentation": "gateway:\n    http: auto\ncache:\n    max_bytes: 1MiB\nnodes: 1\n",
    "other prefixes": "cache:\n  never_evict: [3, 'user:']\n  max_job_percent: 1\n",
    "braces": "cache: {max_bytes: 1MiB, never_evict: ['a:']}\ngateway: {http: auto}\nlimits: {}\n",
    "long braces": "cache:\n  {\n  max_bytes: 1MiB,\n  never_evict: [3]\n  }\n\n# Size\nnodes: 1\n",
    "json": '{\n  "nodes": 1,\n  "gateway": {"http": "auto"},\n  "cache": {"never_evict": [3]}\n}',
    "long list": "cache:\n  never_evict:\n  - 3\n  #\n  - 'a:'\n\n  eviction:\n    allkeys-lru\n",
    "long brackets": "---\ncache:\n  never_evict: [\n    3,\n  ]\nnodes: 1\n",
    "indented file": "  nodes: 1\n  cache:\n    max_bytes: 1MiB\n",
    "windows": "\ufeffcache: {never_evict: [3]}\r\nnodes: 1\r\n",
}


@pytest.mark.parametrize("text", FILES.values(), ids=FILES)
def test_the_lines_can_be_applied_and_leave_nothing_to_change(source, text):
    file = Path("cluster.yaml")
    file.write_text(text)
    before = read_spec(file).spec
    source.run(("RPUSH", "queue:mail", JOB), "SELECT 1", ("SET", "a", bytes(9 << 20), "EX", DAY))
    assert "restart --rolling" in printed(source.url)
    apply_suggestion(source.url)
    assert dry_run(source.url)["warnings"] == []
    output = printed(source.url)
    assert "nothing needs to change" in output
    assert "\neverything that was checked would work" in output
    after = read_spec(file).spec
    assert set(before.never_evict) < set(after.never_evict)
    assert (after.nodes, after.gateway_host) == (before.nodes, before.gateway_host)


def test_only_changes_are_printed(source):
    assert run_here("init")[0] == 0
    source.run(f"SET session:1 1 EX {DAY}")
    number = example().partition("  eviction:")[0].count("\n") + 1
    output = printed(source.url)
    assert suggested_lines(output) == [
        "cache:",
        f"  eviction: none  # replaces the setting in line {number}",
    ]
    assert "apart from 1 warning, everything" in output


def test_a_gateway_without_redis_is_a_problem(source):
    Path("cluster.yaml").write_text("gateway:\n  http: auto\ncache: {eviction: none}")
    assert problems(dry_run(source.url, code=1)) == {"no_redis_gateway": ["gateway.redis"]}
    assert suggested_lines(printed(source.url)) == [
        "gateway:",
        "  redis: auto  # add to the section in line 1",
    ]


def test_without_a_file_init_is_advised_and_the_lines_are_complete(source):
    source.run(("RPUSH", "queue:mail", JOB), "SELECT 1", f"SET session:1 1 EX {DAY}")
    output = printed(source.url)
    assert " init` writes one" in output
    assert "except for cache.eviction and cache.never_evict" in output
    Path("cluster.yaml").write_text("\n".join(suggested_lines(output)))
    report = dry_run(source.url)
    assert (report["changed_settings"], report["warnings"]) == ([], [])


def test_silent_endpoints_leave_the_settings_unchecked(source, tmp_path):
    with closing(reserve_ports("127.0.0.1", [1], start=hash(tmp_path))) as reserved:
        report = dry_run(source.url, "--endpoints", f"127.0.0.1:{reserved.base + 1}")
    assert "the settings of the cluster at these endpoints" in report["unchecked"]


def test_cluster_yaml_can_be_appended_to_a_file_without_a_cache_section(source):
    file = Path("cluster.yaml")
    file.write_text("gateway:\n  redis: auto\nlimits:\n  clients: 100\n")
    source.run(("RPUSH", "queue:mail", JOB))
    file.write_text(file.read_text() + dry_run(source.url)["cluster_yaml"])
    report = dry_run(source.url)
    assert (report["changed_settings"], report["warnings"]) == ([], [])
    assert report["cluster_yaml"].startswith("cache:\n  max_bytes: 512MiB\n")
