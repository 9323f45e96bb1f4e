"""Rules for all files that the linters do not check."""

import ast
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftcache.common.upgrades import OLDEST_NODE_RELEASE
from tests.released.releases import RELEASES
from tests.support.paths import MACHINE_TRACES, ROOT

FUNCTION_LINES_MAX = 70
FORBIDDEN_CALLS = {
    "eval",
    "exec",
    "os.system",
    "os.popen",
    "yaml.load",
    "yaml.full_load",
    "yaml.unsafe_load",
    "pickle.load",
    "pickle.loads",
    "marshal.loads",
}
FORBIDDEN_ATTRIBUTES = {"recv_pyobj", "send_pyobj"}
FORBIDDEN_MODULES = {"pickle", "marshal", "shelve", "dill", "cloudpickle"}
SUSPICIOUS = re.compile(
    "|".join(
        rf"\b{name.rpartition('.')[2]}\b"
        for name in [*FORBIDDEN_CALLS, *FORBIDDEN_ATTRIBUTES, *FORBIDDEN_MODULES, "shell"]
    )
)
FEATURES = {
    *("quick start", "command line", "package", "pytest fixture", "several hosts", "upgrade"),
    *("failover", "faults", "chaos", "membership", "backup", "metrics", "live page"),
    *("client", "ttl", "watch", "transactions", "locks", "queue", "bulk", "near cache"),
    *("web frameworks", "redis", "http", "protocol"),
}
"""What the README promises."""


def tracked() -> list[Path]:
    listed = subprocess.run(
        ["git", "ls-files", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    if listed.returncode != 0:
        pytest.skip("this test needs a clone made with git")
    return [path for line in listed.stdout.splitlines() if (path := ROOT / line).is_file()]


def python_files() -> Iterator[tuple[str, str]]:
    for path in tracked():
        if path.suffix == ".py":
            yield str(path.relative_to(ROOT)), path.read_text()


def functions(node: ast.AST) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    """Yield the functions below a node. Expressions have none, and are most of a file."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.stmt | ast.ExceptHandler | ast.match_case):
            if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef):
                yield child
            yield from functions(child)


@pytest.mark.slow
def test_no_function_is_longer_than_a_screen() -> None:
    too_long = {
        f"{name}:{node.lineno} {node.name}": size
        for name, text in python_files()
        for node in functions(ast.parse(text))
        if (size := (node.end_lineno or node.lineno) - node.lineno + 1) > FUNCTION_LINES_MAX
    }

    assert too_long == {}


def offences(text: str) -> Iterator[str]:
    if not SUSPICIOUS.search(text):
        return  # Only a few files have to be parsed.
    for node in ast.walk(ast.parse(text)):
        modules: list[str] = []
        if isinstance(node, ast.Call):
            yield from offending_calls(node)
        elif isinstance(node, ast.Attribute) and node.attr in FORBIDDEN_ATTRIBUTES:
            yield f"{node.lineno}: .{node.attr}"
        elif isinstance(node, ast.Import):
            modules = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            modules = [node.module or ""]
        for module in modules:
            if module.split(".")[0] in FORBIDDEN_MODULES:
                yield f"import {module}"


def offending_calls(node: ast.Call) -> Iterator[str]:
    called = ast.unparse(node.func)
    if called in FORBIDDEN_CALLS:
        yield f"{node.lineno}: {called}()"
    for keyword in node.keywords:
        if keyword.arg == "shell" and ast.unparse(keyword.value) != "False":
            yield f"{node.lineno}: shell={ast.unparse(keyword.value)}"


STORES_OBJECTS = "raftcache/integrations/objects.py"
"""Web frameworks cache any Python object, and all of their backends use pickle for that."""


@pytest.mark.slow
def test_shipped_code_has_no_eval_pickle_unsafe_yaml_or_shell() -> None:
    """No pickle, no eval, no unsafe YAML, no shell in anything that ships.

    Tests may: planted bugs are made by changing the source and running it.
    """
    found = [
        f"{name}:{what}"
        for name, text in python_files()
        if not name.startswith("tests/") and name != STORES_OBJECTS
        for what in offences(text)
    ]

    assert found == []


def test_no_file_contains_details_of_the_development_machine() -> None:
    found = [
        f"{path.relative_to(ROOT)}:{number}: {line.strip()[:80]}"
        for path in tracked()
        if path.suffix in {".py", ".md", ".toml", ".txt", ".yaml", ".sh", ""}
        for number, line in enumerate(path.read_text(errors="replace").splitlines(), 1)
        if MACHINE_TRACES.search(line)
    ]

    assert found == []


def test_no_test_module_is_imported() -> None:
    imports = re.compile(
        r"^\s*(from|import) (tests|\.)\S*\btest_|^\s*from \S+ import test_", re.MULTILINE
    )

    assert [name for name, text in python_files() if imports.search(text)] == []


def test_each_feature_has_a_test_with_real_processes_in_the_default_run() -> None:
    marker = re.compile(r'mark\.feature\("([^"]+)"\)')

    assert {name for _, text in python_files() for name in marker.findall(text)} >= FEATURES


def test_every_pin_is_a_plain_version() -> None:
    """Where packages come from is the user's affair: no addresses among the pins."""
    lines = (ROOT / "bin" / "constraints.txt").read_text().splitlines()
    pins = [line for line in lines if line and not line.startswith("#")]

    assert pins
    assert [pin for pin in pins if not re.fullmatch(r"[a-z0-9-]+==[0-9][0-9a-z.]*", pin)] == []


def has_text_outside_docstrings(source: str, text: str) -> bool:
    nodes = list(ast.walk(ast.parse(source))) if text in source else []
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = [one for one in nodes if isinstance(one, ast.Constant) and one not in docstrings]
    return any(text in str(constant.value) for constant in constants)


def test_only_the_system_package_uses_the_paths_of_linux() -> None:
    """Ruff forbids the calls that differ between systems, but it does not look into strings."""
    linux_path = re.compile(r"""["']/(proc|sys|dev/shm)\b""")

    folders = {
        name.rpartition("/")[0] for name, text in shipped_sources() if linux_path.search(text)
    }

    assert folders == {"raftcache/common/system"}


def test_messages_take_the_name_of_the_command_from_one_constant() -> None:
    folders = ("orchestrator/", "raftcache/gateway/", "raftcache/node/", "raftcache/storage/")
    sources = {name: source for name, source in python_files() if name.startswith(folders)}

    found = {name for name in sources if has_text_outside_docstrings(sources[name], "bin/cluster")}

    assert found == {
        "orchestrator/cli/commands/completion.py",
        "orchestrator/cli/dispatch.py",
    }, "insert raftcache.common.text.program.PROGRAM: an installed package has another name"


MARK = re.compile(r"Compatibility with (\S+): \S")


def shipped_sources() -> Iterator[tuple[str, str]]:
    for path in tracked():
        name = str(path.relative_to(ROOT))
        if name.startswith(("raftcache/", "orchestrator/")) and path.suffix in {".py", ".js"}:
            yield name, path.read_text()


def test_every_mark_of_compatibility_names_a_supported_release() -> None:
    """A rolling restart never replaces supervisord, so that may be of any release."""
    supported = RELEASES[RELEASES.index(OLDEST_NODE_RELEASE) :]
    lines = [
        (name, line.strip())
        for name, source in shipped_sources()
        for line in source.splitlines()
        if re.search(r"compatibility( with|$)", line, re.IGNORECASE)
    ]

    wrong = [
        f"{name}: {line}"
        for name, line in lines
        if not (mark := MARK.search(line))
        or mark[1] not in (RELEASES if "its supervisord" in line else supported)
    ]

    assert lines
    assert wrong == []
