"""Captions and the output of commands, as a file has them and as a run prints them."""

import json

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.processes.output import KEPT_BYTES
from orchestrator.verification.chaos.injection.record import Fault
from orchestrator.verification.chaos.injection.step_commands import (
    SHOWN_LINES_MAX,
    StepCommands,
    is_success,
)
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.reporting.printer import Printer
from raftcache.version import __version__
from tests.support.waiting import wait_until


def refusal(text):
    with pytest.raises(BadConfiguration) as refused:
        parse_scenario(text.encode())
    return refused.value.message


def test_a_caption_alone_is_a_step():
    [step] = parse_scenario(b"steps: [{at: 1s, say: Hello}]").steps

    assert (step.action, step.caption) == ("say", "Hello")
    assert "can't be undone" in refusal("steps: [{at: 1s, say: Hello, for: 1s}]")
    assert "only allowed with `link`" in refusal("steps: [{at: 1s, say: Hello, drop: 1}]")


STYLES = [
    "steps:\n  - {at: 1s, kill: n1, say: %s}\n",
    "steps:\n  - {say: %s, at: 1s}\n  - {at: 2s, kill: n1}\n",
    "steps:\n  - say: %s\n    at: 1s\n",
]


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize(
    "caption",
    [
        "It freezes, so watch the term.",
        "Wait, heal",
        "Wait, then: look",
        "Step 1: it\N{RIGHT SINGLE QUOTATION MARK}s down",
        "Who leads now?",
        "Node #2 freezes",
        "Node # 2 freezes",
        "#2 freezes",
        "*Look* here",
        "!Look",
        "[1] Look",
        "`kill` it",
        "'Tis down",
        '"Leader" is a role',
    ],
)
def test_a_caption_is_read_in_full_or_quotes_are_advised(style, caption):
    def read(text):
        try:
            return parse_scenario((style % text).encode()).steps[0].caption
        except BadConfiguration as error:
            return error.message

    assert read(json.dumps(caption, ensure_ascii=False)) == caption
    assert read(caption) == caption or "put the whole text in quotes" in read(caption)
    assert "U+2019" not in read(caption)


def test_comments_and_other_mistakes_are_not_blamed_on_a_caption():
    for comment in (b" # a comment", b"  #comment", b"  # 2 nodes"):
        [step] = parse_scenario(b"steps:\n  - at: 1s\n    say: Look" + comment).steps
        assert step.caption == "Look"

    assert "quotes" not in refusal('steps:\n  - say: "Look"\n      at: 1s')
    assert "quotes" not in refusal('steps: [{say: "Look", at: 1s, kil: n1}]')


def test_a_long_caption_is_refused_for_its_length():
    caption = "\N{RIGHT SINGLE QUOTATION MARK}" * 201

    assert "200 printable characters, not 201" in refusal(f"steps: [{{at: 1s, say: {caption}}}]")


def test_a_name_may_have_a_composed_emoji():
    name = "\N{WOMAN}\N{ZERO WIDTH JOINER}\N{PERSONAL COMPUTER} at work"

    assert parse_scenario(f"name: {name}\nsteps: []".encode()).name == name


def test_a_description_has_no_escape_characters():
    assert "U+001B is not printable" in refusal('about: "\\e[2J"\nsteps: []')


@pytest.mark.parametrize(
    ("action", "caption", "lines"),
    [
        ("say", "Look.", ["  1.000 s  Look."]),
        ("kill", "Look.", ["  1.000 s  kill n1: Look."]),
        ("kill", "x" * 68, ["  1.000 s  kill n1:", " " * 11 + "x" * 68]),
    ],
)
def test_a_step_and_its_caption_have_one_time(capsys, action, caption, lines):
    printer = Printer(lambda text, _colour: text)
    printer.load_started(0)
    step = {"action": action, "selector": "one", "targets": ["n1"], "caption": caption}

    printer.fault(Fault(number=1, line=1, planned_ms=0, at_ms=1_000, **step))

    assert capsys.readouterr().out.splitlines()[1:] == lines


def output_of(command):
    shown = []
    commands = StepCommands(shown.extend)
    commands.start(command, {})
    commands.wait()
    commands.close()
    assert all(map(is_success, commands.expectations))
    return shown


def test_output_stays_text():
    assert output_of(r"printf '\033[2Ja  b\n\033]0;title\007'") == ["| a  b", "| ?]0;title?"]


@pytest.mark.parametrize(
    ("command", "count", "is_cut"),
    [
        (f"seq {SHOWN_LINES_MAX}", SHOWN_LINES_MAX, False),
        (f"seq {SHOWN_LINES_MAX + 1}", SHOWN_LINES_MAX, True),
        (f"yes {'x' * 4_095} | head -c {2 * KEPT_BYTES}", KEPT_BYTES // 4_096, True),
    ],
    ids=["all lines", "too many lines", "too many bytes"],
)
def test_the_shown_output_is_bounded(command, count, is_cut):
    lines = output_of(command)

    assert lines[count - 1].startswith("| ")
    assert lines[count:] == ["further output of this command is not shown"] * is_cut


def test_output_after_the_start_of_another_command_names_its_command():
    shown = []
    commands = StepCommands(shown.extend)
    commands.start("echo late", {})
    commands.start("true", {})
    commands.wait()
    commands.close()

    assert shown == ["output of `echo late`:", "| late"]


def test_complete_lines_are_shown_while_the_command_runs():
    shown = []
    commands = StepCommands(shown.extend)
    commands.start(r"printf 'first\nsec'; sleep 1000", {})
    try:
        wait_until(lambda: commands.show_output() or shown)
    finally:
        commands.close()

    assert shown == ["| first"]


@pytest.mark.processes
def test_a_command_finds_raftcache_in_a_clone():
    assert __version__ in output_of("env raftcache --version")[0]
