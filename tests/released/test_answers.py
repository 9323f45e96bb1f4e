"""Exit codes and ``--json`` documents of every command, in every state of a cluster.

What scripts read from a release must still be there. If you correct a wrong answer,
change its line in the answers.json of each release.
"""

import time
from functools import cache

import pytest

from tests.support.waiting import BOUND_S

from .releases import recorded, releases_with
from .shapes import differences, is_shared, merged, shape_of
from .situations import READ_ONLY, SITUATIONS, ask, commands_of, write_files

RECORDED = {release: recorded(release, "answers.json") for release in releases_with("answers.json")}
ERROR_KEYS = {"schema", "verb", "ok", "error", "message", "hint", "exit_code"}
FAILOVER = {
    "leader": "null | text",
    "term": "null | number",
    "reason": "null | text",
    "after_ms": "null | number",
}
DEPENDS_ON_SPEED = {
    **dict.fromkeys(("kill", "stop", "pause", "isolate", "partition", "link", "disk"), FAILOVER),
    "heal": {"leader": "null | text", "term": "null | number"},
    "chaos": {
        "shortfall": "null | text",
        "elections[].before": "null | text",
        "states.equal": "null | boolean",
    },
    "demo": {"elected_ms": "null | number", "leader": "null | text"},
}
"""What the releases say as well on a slower host than that of the recording: there, elections
happen without a fault or end too late to be seen, and a load stays below its rate."""
WHILE_SNAPSHOTTING = {"status.snapshot_progress": "null | object"}


@cache
def kinds_elsewhere(verb):
    """Return what the releases may say at each path in any answer of this verb."""
    shapes = [
        shape
        for answers in RECORDED.values()
        for situation in SITUATIONS
        for other, _, shape in answers[situation]
        if other.split()[0] == verb and isinstance(shape, dict)
    ]
    shapes += [answers["shared"] for answers in RECORDED.values()]
    return merged([*shapes, DEPENDS_ON_SPEED.get(verb, {}), WHILE_SNAPSHOTTING])


def compare(answer, release, command, exit_code, expected):
    """Return the differences that would break a script written for a release."""
    if answer.error is not None:
        lost = sorted(ERROR_KEYS - answer.documents[-1].keys())
        if answer.error != expected:
            lost.append(f"the error is {answer.documents[-1]}, was {expected}")
    elif isinstance(expected, str):
        lost = [f"there is no error, was {expected}"]
    else:
        shape = shape_of(answer.documents)
        elsewhere = kinds_elsewhere(command.split()[0])
        shared = {
            path: kinds for path, kinds in RECORDED[release]["shared"].items() if has(shape, path)
        }
        lost = differences(expected | shared, shape, elsewhere)
    if answer.exit_code != exit_code:
        lost.append(f"the exit code is {answer.exit_code}, was {exit_code}")
    return [f"{release}: {one}" for one in lost]


def has(shape, path):
    """Tell whether a document has the shared object that a path belongs to."""
    return any(is_shared(other) and other.split(".")[0] == path.split(".")[0] for other in shape)


def differences_in(situation):
    """Ask all commands of a situation; return what is lost, by command.

    ``try_again`` says that nothing was done, and ``there is no leader now`` that an election was
    held meanwhile: then a command is asked again, as a script would.
    """
    found = {}
    deadline = time.monotonic() + BOUND_S
    remaining = {release: list(RECORDED[release][situation]) for release in RECORDED}
    for command in commands_of(situation):
        expected = {
            release: lines.pop(0)
            for release, lines in remaining.items()
            if lines and lines[0][0] == command
        }
        while True:
            answer = ask(command)
            lost = [one for name, line in expected.items() for one in compare(answer, name, *line)]
            is_transient = answer.error == "try_again" or "there is no leader now" in str(answer)
            again = is_transient or command.split()[0] in READ_ONLY
            if not lost or not again or time.monotonic() > deadline:
                break
        if lost:
            found[command] = lost
    assert not any(remaining.values()), "recorded commands are no longer asked"
    return found


@pytest.fixture(autouse=True)
def _files(folder):
    write_files(folder)


@pytest.mark.slow
def test_output_matches_the_release_without_a_cluster():
    assert differences_in("never started") == {}


@pytest.mark.processes
def test_output_matches_the_release_in_every_cluster_state():
    found = {
        situation: differences_in(situation)
        for situation in ("up", "degraded", "without a quorum", "down")
    }

    assert found == {situation: {} for situation in found}


@pytest.mark.processes
def test_output_matches_the_release_for_commands_with_their_own_cluster():
    assert differences_in("on their own") == {}
