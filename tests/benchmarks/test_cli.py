"""The subcommands of benchmarks/run, and their shared options."""

import re
from unittest.mock import Mock

import pytest

from benchmarks.cli import COMMANDS, main, parser_of, resolve

from .scripts import BENCHMARKS


def parse(line):
    name, options = resolve(line.split())
    return name, parser_of(name).parse_args(options)


@pytest.mark.completeness
def test_every_module_with_options_is_a_subcommand():
    folder = BENCHMARKS / "commands"
    paths = [path for path in folder.rglob("*.py") if "def add_arguments" in path.read_text()]

    assert {" ".join(path.relative_to(folder).with_suffix("").parts) for path in paths} == set(
        COMMANDS
    )


def test_a_missing_package_is_reported_with_the_command_that_installs_it(monkeypatch, capsys):
    missing = Mock(side_effect=ModuleNotFoundError(name="pytest"))
    monkeypatch.setattr("benchmarks.cli.import_module", missing)

    assert main(["jobs", "speed"]) == 69
    assert "pytest is missing; run `tests/install.sh`" in capsys.readouterr().err


@pytest.mark.parametrize("name", COMMANDS)
def test_every_subcommand_has_a_help_page(name):
    assert parser_of(name).format_help().startswith(f"usage: benchmarks/run {name} ")


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("", "compare"),
        ("--mix set", "compare"),
        ("cost HEAD", "cost"),
        ("redis strings --connections 1 --seconds 1 --rounds 1", "redis strings"),
    ],
)
def test_the_first_words_select_the_subcommand(line, name):
    assert parse(line)[0] == name


@pytest.mark.parametrize("options", ["--only keys,idle", "--only keys --only idle"])
def test_a_selection_has_commas_or_is_repeated(options):
    assert parse(f"scale growth {options}")[1].only == ["keys", "idle"]


@pytest.mark.parametrize("options", ["--rounds 0", "--seconds 0", "--seconds nan", "--only disk"])
def test_an_invalid_shared_option_is_named(options, capsys):
    with pytest.raises(SystemExit, match="2"):
        parse(f"scale growth {options}")

    assert f"argument {options.split()[0]}:" in capsys.readouterr().err


@pytest.mark.parametrize(("line", "code"), [("jobs", 64), ("jobs other", 64), ("jobs --help", 0)])
def test_a_group_lists_its_benchmarks(line, code, capsys):
    assert main(line.split()) == code
    listed = re.findall(r"^  jobs (\w+)", "".join(capsys.readouterr()), re.MULTILINE)
    assert listed == ["gateways", "restarts", "speed"]
