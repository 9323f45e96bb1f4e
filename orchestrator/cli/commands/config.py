"""`init`, `check` and `schema`: write a cluster.yaml, and check it, a scenario or a history."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import msgspec

from raftcache.common.text.program import PROGRAM, PROGRAM_NAME

from ...display import counted, shell_word
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, BadConfiguration, NoCluster, file_error
from ...files import replace_file
from ...hosting.config import FILE_NAME
from ...hosting.config.characters import text_of
from ...hosting.config.cluster_file import read_spec
from ...hosting.config.memory_fit import first_file, suggest_larger_sizes, warn_of_memory
from ...hosting.config.schema import schema
from ...hosting.config.users import require_accounts
from ...hosting.config.validation import parse_file, read_file
from ...hosting.config.yaml_tree import Mapping
from ...hosting.folder.paths import describe_non_file, locate_by_file
from ..command import CommandCall, argument, command, switch

HEAD_BYTES = 4_096
_LOG = b"RAFTCWAL"
_SNAPSHOT = b"RAFTCSNP"
_IDENTITY = (b'"node_id"', b'"cluster_id"')
_SCENARIO_SETTINGS = {"steps", "duration", "load", "expect"}


def recognise(path: Path) -> Literal["spec", "scenario", "history"]:
    """Return whether a file is a cluster.yaml, a scenario or a recorded history.

    Raises:
        BadConfiguration: the file is a snapshot, belongs to a node, or is not text. The message
            says what reads it.
    """
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    if head.startswith(_LOG):
        raise BadConfiguration(
            f"{path} is a part of a node's log, which only that node reads, at its start",
            hint=f"{PROGRAM} snapshot save FILE   writes all data of a cluster to one file",
        )
    if head.startswith(_SNAPSHOT):
        raise BadConfiguration(
            f"{path} is a snapshot: all data of a cluster as it was at one moment",
            hint=f"{PROGRAM} snapshot restore {shell_word(path)}   "
            "reads and checks it, and makes a cluster",
        )
    if head.startswith(b"{") and all(mark in head for mark in _IDENTITY):
        raise BadConfiguration(
            f"{path} names the node of a data directory, which only that node reads, at its start",
            hint=f"{PROGRAM} status   shows all nodes of a cluster",
        )
    if "\0" in text_of(head):
        raise BadConfiguration(
            f"{path} is not text: neither a cluster.yaml nor a recorded history",
            hint=f"{PROGRAM_NAME} check   without a file checks the cluster.yaml of this folder",
        )
    first, _, _ = head.partition(b"\n")
    if first.startswith(b"{") and b'"history"' in first:
        return "history"
    tree = None if path.name == FILE_NAME else parse_file(read_file(path), path.name)
    is_scenario = isinstance(tree, Mapping) and not _SCENARIO_SETTINGS.isdisjoint(tree.items)
    return "scenario" if is_scenario else "spec"


@command(
    argument(
        "what", nargs="?", metavar="FILE", help="default: the cluster.yaml that `up` would use"
    )
)
def run_check(call: CommandCall) -> int:
    """Check a cluster.yaml or a scenario without starting anything.

    Problems are printed with their line and column; exit code 78 if there is any. For a recorded
    history of operations, check instead whether it is linearizable; exit code 1 if it is not.

    Examples:
        bin/cluster check
        bin/cluster check other.yaml --json
        bin/cluster check runs/NAME/history.jsonl
    """
    if call.options.what:
        path = Path(call.options.what)
        if not path.is_file():
            from ...verification.chaos.scenario import find, shipped

            if call.options.what in shipped():
                return _check_scenario(call, find(call.options.what))
            raise BadConfiguration(f"{path}: {describe_non_file(path)}")
    else:
        found = locate_by_file(call.options.file, call.options.state).file
        if found is None:
            raise NoCluster("there is no cluster.yaml here", hint=f"{PROGRAM_NAME} check FILE")
        path = found
    kind = recognise(path)
    if kind == "scenario" and call.options.what:  # Otherwise `up` would read this file.
        return _check_scenario(call, path)
    if kind == "history":
        return _check_history(call, path)
    reading = read_spec(path)
    for warning in reading.warnings:
        call.console.note(f"warning: {warning}")
    spec = reading.spec
    if not spec.hosts:  # Otherwise the nodes are meant for other hosts.
        require_accounts(spec.users)
        warn_of_memory(spec, call.console.note)
        suggest_larger_sizes(spec, path, call.console.note)
    ports = "free ports" if spec.base_port is None else f"clients from port {spec.base_port + 1}"
    what = f"cluster {spec.cluster}, {counted(spec.nodes, 'node')} on {spec.host}, {ports}"
    call.console.say(f"{path.name} is valid: {what}")
    call.console.document(
        file=str(path), warnings=reading.warnings, spec=msgspec.structs.asdict(spec)
    )
    return EXIT_OK


def _check_scenario(call: CommandCall, path: Path) -> int:
    from ...verification.chaos.parser import read_scenario

    scenario = read_scenario(path)
    steps, seconds = len(scenario.steps), scenario.seconds
    what = f"{counted(steps, 'step')} on {counted(scenario.nodes, 'node')}"
    what += "" if seconds is None else f" in {seconds:g} s"
    call.console.say(f"{path.name} is valid: scenario {scenario.name}, {what}")
    call.console.document(
        file=str(path),
        scenario=scenario.name,
        nodes=scenario.nodes,
        steps=steps,
        duration_s=seconds,
    )
    return EXIT_OK


def _check_history(call: CommandCall, path: Path) -> int:
    """Check a recorded history, as `chaos` does at its end."""
    from ...verification.checker.check import judge
    from ...verification.checker.history import HistoryError, read_history
    from ...verification.checker.linearizability import Verdict

    try:
        judgement = judge(read_history(path))
    except HistoryError as error:
        raise BadConfiguration(str(error)) from None
    checked = judgement.check
    told = {
        Verdict.VALID: "are linearizable",
        Verdict.INVALID: "are not linearizable",
        Verdict.UNKNOWN: "could not be checked: that took too long",
    }[judgement.verdict]
    call.console.say(
        f"{path.name}: {checked.operations:,} operations on {checked.keys:,} keys {told}"
    )
    for violation in judgement.violations:
        call.console.say(f"  {violation.sentence}")
    call.console.document(
        file=str(path),
        verdict=judgement.verdict.value,
        operations=checked.operations,
        keys=checked.keys,
        violations=[violation.sentence for violation in judgement.violations],
    )
    return EXIT_OK if judgement.verdict is Verdict.VALID else EXIT_CHECK_FAILED


@command()
def run_schema(call: CommandCall) -> None:
    """Print the JSON Schema of cluster.yaml.

    Editors use it to complete settings, show their meaning and underline mistakes. Rules about
    several settings together are only known to `check` and `up`.

    Examples:
        bin/cluster schema > cluster.schema.json
        # and as the first line of cluster.yaml:
        # yaml-language-server: $schema=cluster.schema.json
    """
    made = schema()
    call.console.say(json.dumps(made, indent=2))
    call.console.document(json_schema=made)


@command(switch("--force", help="replace an existing file"))
def run_init(call: CommandCall) -> None:
    """Write a cluster.yaml with comments to the current folder.

    Examples:
        bin/cluster init && bin/cluster up
    """
    path = write_cluster_file(Path.cwd(), call.console.note, force=call.options.force)
    warn_of_memory(read_spec(path).spec, call.console.note)
    call.console.say(f"wrote {path}")
    call.console.document(file=str(path))


def write_cluster_file(
    folder: Path, notify: Callable[[str], None], *, force: bool = False, plaintext: bool = False
) -> Path:
    """Write the file with sizes that fit the memory, and return its path.

    Raises:
        BadConfiguration: the file exists, or the folder is not writable.
    """
    path = folder / FILE_NAME
    text, note = first_file(plaintext=plaintext)
    try:
        if not force and (path.exists() or path.is_symlink()):
            raise BadConfiguration(f"{path} exists", hint="--force replaces it")
        replace_file(path.resolve(), text.encode(), own=True)
    except OSError as error:
        error.filename = path
        raise file_error(error) from error
    if note:
        notify(note)
    return path
