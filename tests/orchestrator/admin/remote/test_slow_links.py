"""No fixed time limit undercuts the `--timeout` of a command."""

import subprocess
import sys
from contextlib import ExitStack

import pytest

from orchestrator.cli.dispatch import build_parser, find_command
from orchestrator.cli.registry import WITH_ENDPOINTS
from tests.support.nodes import Nodes, let_join, write_settings
from tests.support.paths import ROOT
from tests.support.shell import cluster_in
from tests.support.slow_link import SlowLink

DELAY_SECONDS = 0.6
"""In each direction. A first reply then takes longer than all usual limits for a node."""
COMMANDS = ["set a 1", "keys", "lock name -- true", "inspect memory", "snapshot save saved", "wait"]


@pytest.mark.completeness
def test_every_command_for_other_hosts_has_a_timeout():
    with_timeout = {
        verb
        for verb in WITH_ENDPOINTS
        if "--timeout" in build_parser(verb, find_command(verb))._option_string_actions
    }

    assert with_timeout == WITH_ENDPOINTS - {"gateway"}


def run_all(folder, commands, *options):
    """Run commands at the same time, and check that each succeeds."""
    with ExitStack() as stack:
        processes = {}
        for command in commands:
            verb, *arguments = command.split()
            timeout = "60" if verb == "snapshot" else "60s"
            words = [*options, verb, "--timeout", timeout, *arguments]
            processes[command] = stack.enter_context(
                subprocess.Popen(
                    [sys.executable, "-P", "-m", "orchestrator.cli", *words],
                    cwd=folder,
                    env={"PYTHONPATH": str(ROOT), "PATH": "/usr/bin:/bin"},
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    text=True,
                )
            )
        outputs = {command: process.communicate()[0] for command, process in processes.items()}
    assert {name: outputs[name] for name, one in processes.items() if one.returncode} == {}


@pytest.mark.processes
def test_commands_reach_other_hosts_over_a_slow_link(tmp_path):
    with Nodes(tmp_path) as nodes, ExitStack() as stack:
        for node in nodes:
            node.values["client_role"] = "admin"
            write_settings(node)
        let_join(nodes)
        nodes.start()
        links = [stack.enter_context(SlowLink(it, DELAY_SECONDS)) for it in nodes.endpoints]

        run_all(tmp_path, COMMANDS, "--endpoints", ",".join(link.endpoint for link in links))


@pytest.mark.processes
def test_commands_work_while_the_links_to_clients_are_delayed(tmp_path):
    with cluster_in(tmp_path, "nodes: 1\nbase_port: auto\nchaos: {enabled: true}\n") as shell:
        shell.document("link", "n1", "clients", "--delay", f"{DELAY_SECONDS}s")

        run_all(tmp_path, COMMANDS)
