"""A node that has reached `limits.clients` says so."""

import socket
from contextlib import ExitStack

import pytest

from orchestrator.hosting.cluster import Cluster
from tests.support.shell import cluster_in
from tests.support.waiting import wait_until


@pytest.mark.processes
def test_status_and_the_log_name_the_limit_until_a_place_is_free(tmp_path):
    with cluster_in(tmp_path, "nodes: 1\nbase_port: auto\nlimits: {clients: 5}\n") as shell:
        [endpoint] = Cluster.at(tmp_path / "cluster.yaml").client_endpoints
        with ExitStack() as crowd:
            for _ in range(8):
                address = ("127.0.0.1", int(endpoint.rpartition(":")[2]))
                crowd.enter_context(socket.create_connection(address))

            wait_until(lambda: "limits.clients (5)" in shell("logs", "n1")[1], "the node logs it")
            wait_until(lambda: "too_many_clients" in shell("status")[1], "status shows the alarm")

        shell.status("ok")
