"""Each lesson shows what its text says, and a rule that is switched off does visible damage."""

import json
import re
import subprocess
from functools import cache
from pathlib import Path

import pytest

from orchestrator.cli import main
from orchestrator.verification.demo.lessons.catalogue import BY_NAME, BY_RULE
from orchestrator.verification.demo.lessons.run import run_lesson
from orchestrator.verification.report.report import page_data
from tests.support.reports import embedded

pytest_plugins = ["tests.support.installed"]

DAMAGE = {
    "read-quorum": r"get x by c3 .* returned 1 .* although set 3 by c2 had been acknowledged",
    "election-restriction": r"1 acknowledged write was lost \(y\)",
    "commit-own-term": r"get x by c2 .* returned 1 .* although get by c2 had returned 2",
}


@pytest.fixture(autouse=True)
def _folder_for_reports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@cache
def steps_of(name, *, broken=False):
    return run_lesson(BY_NAME[name], BY_NAME[name].rule if broken else None).steps


def terms(step):
    """Return the terms of the entries of each node, as Figure 8 shows them."""
    return ["".join(str(entry.term) for entry in node.log) for node in step.nodes]


def holders(step, write, *, committed=False):
    return [
        node.name
        for node in step.nodes
        if any(one.text == write and one.is_committed >= committed for one in node.log)
    ]


def roles(step):
    return [node.role for node in step.nodes]


@pytest.mark.parametrize("name", BY_NAME)
def test_a_lesson_keeps_all_guarantees_and_is_the_same_each_time(name):
    run = run_lesson(BY_NAME[name])

    assert run.state == "ok", run.sentence
    assert not any(step.is_wrong for step in run.steps)
    assert page_data(run) == page_data(run_lesson(BY_NAME[name]))


@pytest.mark.slow
@pytest.mark.parametrize("rule", BY_RULE)
def test_the_checker_finds_the_damage_of_a_broken_rule_which_is_restored_afterwards(rule):
    lesson = BY_RULE[rule]

    run = run_lesson(lesson, lesson.rule)

    assert run.state == "violated"
    assert re.search(DAMAGE[rule], run.sentence), run.sentence
    assert run.blamed
    assert any(step.is_wrong for step in run.steps)
    assert run_lesson(lesson).state == "ok"


def test_failover_keeps_a_write_that_only_one_survivor_has():
    _, appended, acknowledged, killed, elected, recovered, returned = steps_of("failover")

    assert holders(appended, "x=2") == ["n1"]
    assert holders(acknowledged, "x=2") == holders(killed, "x=2") == ["n1", "n2"]
    assert holders(acknowledged, "x=2", committed=True) == ["n1"]
    assert acknowledged.requests == ["c1 writes x=2 at n1: acknowledged"]
    assert roles(elected) == ["down", "leader", "follower"]
    assert "c2 reads x at n2: x=2" in recovered.requests
    assert terms(returned) == ["1122"] * 3


def test_split_vote_leaves_term_2_without_a_leader():
    _, stand, split, elected, end = steps_of("split-vote")

    assert roles(stand) == roles(split) == [*["candidate", "follower"] * 2, "down"]
    assert [(one.term, one.voted_for) for one in split.nodes[:4]] == [
        *[(2, "n1")] * 2,
        *[(2, "n3")] * 2,
    ]
    assert (elected.nodes[2].role, elected.nodes[2].term) == ("leader", 3)
    assert terms(end)[:4] == ["133"] * 4


def test_a_leader_in_the_minority_answers_neither_a_write_nor_a_read():
    _, cut, elected, read, stepped_down, healed = steps_of("minority-leader")

    assert holders(cut, "x=2") == ["n1", "n2"]
    assert roles(elected) == ["former leader", "follower", "leader", "follower", "follower"]
    assert read.requests == ["c1 writes x=2 at n1: waiting", "c3 reads x at n1: waiting"]
    assert "c1 writes x=2 at n1: outcome unknown" in stepped_down.requests
    assert terms(healed) == ["122"] * 5


def test_only_the_uncommitted_entry_is_overwritten():
    _, cut, _, refused, overwritten, end = steps_of("overwritten-entry")

    assert holders(cut, "x=2") == holders(refused, "x=2") == ["n1"]
    assert "leader" not in roles(refused)
    assert holders(overwritten, "x=2") == []
    assert end.requests == ["c3 reads x at n3: x=1", "c3 reads y at n3: y=1"]
    assert holders(steps_of("overwritten-entry", broken=True)[-1], "y=1") == ["n2"], "n2 is dead"


@pytest.mark.slow
def test_the_logs_are_those_of_figure_8():
    a, b, c, d, e = steps_of("figure-8")

    # The second entry of each log is the no-op of term 2, which the figure does not have.
    assert terms(a) == ["122", "122", "12", "12", "12"]
    assert terms(b) == ["122", "122", "12", "12", "123"]
    assert terms(c) == ["1224", "122", "122", "12", "123"]
    assert terms(d) == ["1224", "1235", "1235", "1235", "1235"]
    assert terms(e) == ["1224", "1224", "1224", "12", "123"]
    assert holders(c, "x=2", committed=True) == []
    assert "n1" in holders(e, "x=2", committed=True)
    assert holders(steps_of("figure-8", broken=True)[2], "x=2", committed=True) == ["n1"]


def test_list_names_five_lessons_and_their_rules(capsys):
    assert main(["demo", "--list"]) == 0
    text = capsys.readouterr().out
    assert main(["demo", "--list", "--json"]) == 0
    listed = json.loads(capsys.readouterr().out)

    assert len(listed["lessons"]) == 5
    assert [one["name"] for one in listed["rules"]] == list(DAMAGE)
    assert all(name in text for name in (*BY_NAME, *BY_RULE))


@pytest.mark.parametrize(
    ("words", "code"),
    [*(([name], 0) for name in BY_NAME), *((["--break", rule], 1) for rule in BY_RULE)],
    ids=str,
)
def test_a_lesson_fits_80_columns_and_ends_with_its_report(capsys, words, code):
    assert main(["demo", *words]) == code

    lines = capsys.readouterr().out.splitlines()
    (path,) = Path("runs").glob("*/report.html")
    lines.remove(f"report: {path}")
    assert max(map(len, lines)) <= 80
    data = embedded(path.read_text(encoding="utf-8"))
    assert data["verdict"]["state"] == ("violated" if code else "ok")
    assert all(f"{n}. {step['title']}" in lines for n, step in enumerate(data["steps"], 1))


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["figure-9"], "one of failover, split-vote"),
        ([""], "no lesson ''"),
        (["--break", "gravity"], "one of read-quorum"),
        (["failover", "--break", "read-quorum"], "runs minority-leader"),
        (["failover", "--list"], "takes no 'failover'"),
    ],
)
def test_a_wrong_name_is_refused_with_the_right_ones(capsys, words, message):
    assert main(["demo", *words]) == 64
    assert message in capsys.readouterr().err


@pytest.mark.processes
def test_the_installed_package_breaks_a_rule(programs):
    command = [programs / "raftcache", "demo", "--break", "election-restriction", "--json"]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 1, done.stderr
    result = json.loads(done.stdout)
    assert re.search(DAMAGE["election-restriction"], result["verdict"])
    assert Path(result["report"]).is_file()


@pytest.mark.parametrize("is_broken", [False, True])
def test_the_elections_of_a_lesson_are_explained_by_what_it_has_recorded(is_broken):
    lesson = BY_RULE["election-restriction"]

    data = page_data(run_lesson(lesson, lesson.rule if is_broken else None))

    _, second, third = (one["lines"] for one in data["elections"])
    assert second[0].endswith("after the partition")
    assert third[0].endswith("after the kill")
    assert ("although its log is ahead" if is_broken else "its log is not ahead") in third[2]
