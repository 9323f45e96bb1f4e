"""Every suggested command selects the cluster that the user has selected."""

import ast
import json
import shlex

import pytest

from orchestrator.errors import NoCluster
from orchestrator.hosting.cluster import Cluster
from raftcache.common.text.program import OPTIONS_VARIABLE, PROGRAM
from tests.support.paths import ROOT
from tests.support.shell import run_here


@pytest.mark.parametrize("name", ["plain", "it's a $name; {x}", "-dash", "bin/cluster up"])
@pytest.mark.parametrize("verb", ["status", "get key", "start", "snapshot save file"])
def test_a_hint_has_the_options_as_they_were_typed(tmp_path, monkeypatch, name, verb):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "my.yaml").touch()
    state = [f"--state={name}"] if name.startswith("-") else ["--state", name]

    hint = json.loads(run_here(*verb.split(), "--json", *state, "--file=my.yaml")[1])["hint"]

    assert shlex.split(hint.split("   ")[0]) == ["bin/cluster", "--file", "my.yaml", *state, "up"]
    assert str(PROGRAM) == "bin/cluster"


def test_inherited_options_follow_a_renamed_folder(tmp_path, monkeypatch):
    (tmp_path / "old/run").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "old/run")
    monkeypatch.setenv(OPTIONS_VARIABLE, '{"--state": ".."}')
    (tmp_path / "old").rename(tmp_path / "new")

    with PROGRAM.selecting({"--state": ".."}):
        assert str(PROGRAM) == f"bin/cluster --state {tmp_path}/new"
        (tmp_path / "new/run").rmdir()
        assert str(PROGRAM) == "bin/cluster --state PATH"


@pytest.mark.parametrize("written", [{}, {"--file": "/it's a/b.yaml", "--state": "/a"}])
@pytest.mark.parametrize("typed", [{}, {"--state": r"a\1 b"}, {"--endpoints": "a:1"}])
def test_the_hint_of_a_node_gets_the_options_of_the_command_that_quotes_it(written, typed):
    def hint():
        return f"/a bin/cluster folder is lost: `{PROGRAM} down && {PROGRAM} up`"

    with PROGRAM.selecting(written):
        quoted = hint()

    with PROGRAM.selecting(typed):
        assert PROGRAM.restate(quoted) == hint()


def test_a_hint_of_the_library_names_its_cluster(tmp_path):
    file = tmp_path / "my.yaml"
    file.touch()
    cluster = Cluster.at(file, tmp_path)

    for call in (cluster.status, cluster.down, cluster.start, lambda: cluster.state):
        with pytest.raises(NoCluster) as caught:
            call()
        assert caught.value.hint.startswith(f"bin/cluster --file {file} --state {tmp_path} up ")


def formats_program_at_import(node):
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
        return formats_program_at_import(node.args)
    if isinstance(node, ast.FormattedValue) and ast.unparse(node.value) == "PROGRAM":
        return True
    return any(map(formats_program_at_import, ast.iter_child_nodes(node)))


@pytest.mark.parametrize("package", ["raftcache", "orchestrator"])
def test_no_hint_is_built_before_the_options_are_known_or_repeats_them(package):
    texts = {path: path.read_text() for path in (ROOT / package).rglob("*.py")}

    assert not [
        path
        for path, text in texts.items()
        if "{PROGRAM} --" in text
        or ("{PROGRAM}" in text and formats_program_at_import(ast.parse(text)))
    ]
