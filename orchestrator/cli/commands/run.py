"""`run` and `env`: run a command with a cluster."""

import os
import shlex
import shutil
import sys
import time
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from raftcache.client.client_key import KEY_VARIABLE
from raftcache.common.process.environment import read_variable
from raftcache.common.text.program import PROGRAM

from ...display import counted, from_here
from ...errors import (
    EXIT_OK,
    BadConfiguration,
    NoCluster,
    OrchestratorError,
    UsageError,
)
from ...hosting.config.spec import NODES_MAX
from ...hosting.folder.authentication import owner_key_file
from ...hosting.folder.state import load_existing
from ...hosting.processes.job import Job, NotExecutable
from ...hosting.processes.runs import run_in
from ...hosting.supervision.supervisor import Supervisor
from ..command import CommandCall, argument, command, number, switch
from ..console import Console

if TYPE_CHECKING:
    from ...hosting.temporary import TemporaryCluster
    from ...verification.chaos.command_faults import CommandFaults
    from ...verification.chaos.scenario import Scenario

ENDPOINTS = "RAFTCACHE_ENDPOINTS"


class NoSuchCommand(OrchestratorError):  # noqa: N818 - named for the fact
    """There is no program with the name of the command."""

    code = "command"
    exit_code = 127


@command(
    argument(
        "--nodes", type=number(1, NODES_MAX), metavar="N", help="number of nodes (default: 3)"
    ),
    argument("--chaos", metavar="FILE|NAME", help="inject the faults of this scenario meanwhile"),
    switch(
        "--gateway", help="start a Redis gateway, and set RAFTCACHE_REDIS_URL and RAFTCACHE_JOB_URL"
    ),
    argument("command", nargs="*", metavar="CMD", help="command and its arguments, after --"),
)
def run_run(call: CommandCall) -> int:
    """Run a command with a temporary cluster, which is stopped when the command has ended.

    The cluster uses free ports, and the `limits`, `cache` and `raft` of --file, unless the scenario
    sets them. RAFTCACHE_ENDPOINTS tells the command the endpoints, separated by commas; bin/cluster
    and Client.local() use this cluster there, too. The exit code is that of the command. With
    --chaos, the faults of a scenario are injected meanwhile, without its load, and a page in
    `runs/` shows them with the elections and the command's output. Exit code 0 then becomes 1 if an
    expectation of the scenario was missed, and 2 if none of its faults was injected. Ctrl-C is left
    to the command. Any other signal that would end `run` ends the command first, with all processes
    that it has started.

    Examples:
        bin/cluster run -- pytest tests/
        bin/cluster run --nodes 5 -- ./my-service --check
        bin/cluster run --chaos leader-killed-over-and-over -- ./my-service
        bin/cluster run -- sh -c 'echo $RAFTCACHE_ENDPOINTS'
        bin/cluster run --gateway -- npm test
    """
    from ...hosting.temporary import NODES, TemporaryCluster
    from ..temporary_warning import warn_of_open_temporary_cluster

    console = call.console
    command: list[str] = call.options.command
    if not command:
        raise UsageError("which command?", hint=f"{PROGRAM} run -- CMD ARGUMENTS")
    require_program(command[0])
    scenario = _scenario(call)
    size = scenario.nodes if scenario else call.options.nodes or NODES
    shape = _settings(call, scenario)
    warn_of_open_temporary_cluster(call)
    began = time.monotonic()
    chaos: dict[str, Any] = {"report": None}
    with (
        TemporaryCluster(size, prefix="raftcache-run-", shape=shape) as site,
        _start(console, site, scenario) as faults,
    ):
        nodes = f"{counted(size, 'node')} {'is' if size == 1 else 'are'}"
        if call.options.gateway:
            site.export_gateway()
            nodes = f"{counted(size, 'node')} and a Redis gateway are"
        console.note(f"{nodes} up for {shlex.join(command)[:60]}")
        environment = site.environment
        if faults is None:
            with start_command(console, command, environment) as job:
                code = _exit_code(job)
        else:
            code, chaos = _perform_with_faults(call, command, environment, faults)
    console.note(f"it ended with {code}; the cluster is gone, nothing is left")
    if faults is not None:
        code = faults.exit_code(code)
    console.document(
        ok=code == EXIT_OK,
        command=command,
        exit_code=code,
        endpoints=list(site.endpoints.values()),
        seconds=round(time.monotonic() - began, 3),
        **chaos,
    )
    return code


def require_program(program: str) -> None:
    """Check that a program can be executed, before anything is started for it.

    Raises:
        NoSuchCommand: the program does not exist.
        NotExecutable: the file can't be executed.
    """
    if shutil.which(program) is not None:
        return
    if os.path.sep in program and os.path.exists(program):  # noqa: PTH110 - as the shell would look
        raise NotExecutable(f"{program}: can't be executed")
    raise NoSuchCommand(f"{program}: there is no such command")


def _scenario(call: CommandCall) -> "Scenario | None":
    if call.options.chaos is None:
        return None
    from ...verification.chaos.parser import read_scenario
    from ...verification.chaos.scenario import find

    return read_scenario(find(call.options.chaos), nodes=call.options.nodes)


def _settings(call: CommandCall, scenario: "Scenario | None") -> str:
    """Return the lines for the cluster.yaml of the temporary cluster."""
    from ...hosting.config.temporary_settings import with_settings_of
    from ...hosting.temporary import with_job_database

    shape = scenario.shape if scenario else ""
    if call.options.gateway:
        shape = with_job_database(shape)
    if call.options.file is not None and (file := call.paths.file):
        return with_settings_of(file, shape)
    return shape


def _start(
    console: Console, site: "TemporaryCluster", scenario: "Scenario | None"
) -> "AbstractContextManager[CommandFaults | None]":
    """Start the cluster. With a scenario, its events are recorded until the block ends."""
    if scenario is None:
        site.up()
        return nullcontext()
    from ...verification.chaos.command_faults import CommandFaults

    return CommandFaults(site, scenario, console.note)


def _exit_code(job: Job) -> int:
    while (code := job.wait()) is None:
        pass
    return code


def _perform_with_faults(
    call: CommandCall,
    command: list[str],
    environment: Mapping[str, str],
    faults: "CommandFaults",
) -> tuple[int, dict[str, Any]]:
    """Run the command; return its exit code, and the fields about the faults for ``--json``."""
    from ...hosting.processes.output import CopiedOutput

    stdout = sys.stderr if call.console.as_json else sys.stdout
    with (
        CopiedOutput(stdout.fileno(), sys.stderr.fileno()) as output,
        Job(command, environment, stdout=output.stdout, stderr=output.stderr) as job,
    ):
        faults.inject(job.goes_on, job.is_cancelled)
        code = _exit_code(job)
    faults.judge()
    return code, {
        "report": _report(call, faults, command, code, output.text),
        "faults": faults.injected,
        "coverage": msgspec.to_builtins(faults.coverage),
        "expectations": msgspec.to_builtins(faults.expectations),
    }


def _report(
    call: CommandCall, faults: "CommandFaults", command: list[str], code: int, output: str
) -> str | None:
    """Write the report of the faults; return its path. A full disk changes no exit code."""
    from ...verification.chaos.reporting.results import COMMANDS_LOG, runs_beside

    try:
        path = faults.write_report(runs_beside(call.paths_if_any), command, code, output)
    except (BadConfiguration, OSError) as error:
        call.console.note(f"no report was written: {error}")
        return None
    call.console.note(f"report  {from_here(path)}")
    if (path.parent / COMMANDS_LOG).exists():
        call.console.note(f"output  {from_here(path.parent / COMMANDS_LOG)}")
    return str(path)


def start_command(console: Console, command: list[str], environment: Mapping[str, str]) -> Job:
    """Start the command. Its output is the result, except with ``--json``."""
    return Job(command, environment, stdout=sys.stderr if console.as_json else None)


@command()
def run_env(call: CommandCall) -> None:
    """Print the shell command that sets RAFTCACHE_ENDPOINTS for the running cluster.

    With `authentication` in cluster.yaml, it also sets RAFTCACHE_KEY to your credential.

    Examples:
        eval "$(bin/cluster env)"
        bin/cluster env --json
    """
    state = load_existing(call.paths)
    if run_in(call.paths.run) is None and not Supervisor(call.paths).is_running():
        raise NoCluster("the cluster is not running", hint=f"{PROGRAM} up   starts it")
    endpoints = [node.client for node in state.nodes]
    environment = {ENDPOINTS: ",".join(endpoints)}
    key_file = owner_key_file(call.paths, state)
    # After `authentication` was switched off, the nodes refuse the credential of an earlier `env`.
    if key_file or Path(read_variable(KEY_VARIABLE)).parent == call.paths.credentials:
        environment[KEY_VARIABLE] = key_file
    for name, value in environment.items():
        call.console.say(f"export {name}={shlex.quote(value)}")
    call.console.document(environment=environment, endpoints=endpoints)
