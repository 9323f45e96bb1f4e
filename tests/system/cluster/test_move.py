"""What survives the move of a cluster to other ports."""

import pytest

from orchestrator.hosting.cluster import Cluster
from tests.support.shell import SMALL_LOG, cluster_in

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("checked_dry_runs")]

YAML = SMALL_LOG + "nodes: 1\nauthentication: true\ngateway: {http: auto}\nbase_port: auto\n"


def secrets_of(paths):
    files = (paths.token, paths.tokens, *paths.credentials.rglob("*"))
    return {file: file.read_bytes() for file in files if file.is_file()}


def test_a_killed_cluster_is_moved_with_all_that_it_has(tmp_path):
    with cluster_in(tmp_path, YAML) as shell:
        cluster = Cluster.at(tmp_path / "cluster.yaml")
        paths = cluster.paths
        with cluster.client(timeout=60, session_ttl=600) as cache:
            cache.set("key", "kept", ttl=3600)
            before = cache.get_record("key")
            cache.queue("mail").put("job")
            lock = cache.lock("held")
            lock.acquire()
            cluster.kill("n1")
        shell.document("down")
        secrets, log = secrets_of(paths), paths.log("n1").read_text()
        port = shell.reserve_ports()
        paths.file.write_text(YAML.replace("base_port: auto", f"base_port: {port}"))

        old = cluster.state
        shell.document("up")

        assert cluster.state.base_port == port != old.base_port
        with cluster.client(timeout=60) as cache:
            after = cache.get_record("key")
            assert (after.value, after.mod_rev) == (b"kept", before.mod_rev)
            assert 0 < after.ttl <= before.ttl
            assert next(iter(cache.watch("key", from_rev=before.mod_rev))).value == b"kept"
            assert cache.queue("mail").get().value == b"job"
            assert cache.lock("held").locked()
        assert secrets_of(paths) == secrets
        assert paths.log("n1").read_text().startswith(log)
        assert list(paths.nodes.iterdir()) == [paths.data("n1")]
