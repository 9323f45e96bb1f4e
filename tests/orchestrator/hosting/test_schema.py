"""The JSON Schema of cluster.yaml agrees with the parser."""

import json
from contextlib import suppress
from typing import Any

import pytest
import yaml
from jsonschema import Draft202012Validator

from orchestrator.cli import main
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.schema import schema
from orchestrator.hosting.config.spec import SECTIONS, Spec
from orchestrator.hosting.config.table import SETTINGS
from orchestrator.hosting.config.yaml_tree import Mark, Scalar
from tests.support.paths import ROOT

from .invalid_files import REFUSALS

NOT_IN_SCHEMA = (
    "at least 3 heartbeats",
    "would never fit",
    "is empty",
    "is too long",
    "use 1ms to 1m",
    "use 64KiB to 1GiB",
    "use 256KiB to 64GiB",
    "use 1MiB to 64TiB",
    "finer than a millisecond",
    "here twice",
    "after the colon",
    "among the ports",
    "the cluster listens on",
    "so it needs `gateway.tls`",
    "HTTPS needs a certificate and its key",
    "every request needs a token",
    "can't be combined with",
    "an anchor",
    "an alias",
    "a tag",
    "a second document",
    "is not an IPv4 address",
    "is not the address of a host",
)
"""What a schema can't express: bounds of values with units, and rules for two keys or for YAML."""


VALIDATOR = Draft202012Validator(schema())


def invalid_documents():
    """Yield the refused files that are valid YAML, and whose mistake a schema can express."""
    for text, message in REFUSALS:
        if len(text) < 1_000 and not any(words in message for words in NOT_IN_SCHEMA):
            with suppress(yaml.YAMLError):
                yield pytest.param(yaml.safe_load(text), id=message[:60])


def defaults(rule: dict[str, Any]) -> dict[str, Any]:
    """Return a document with the default of every setting."""
    return {
        key: defaults(each) if "properties" in each else each["default"]
        for key, each in rule["properties"].items()
        if "properties" in each or "default" in each
    }


def test_the_schema_is_valid():
    assert schema()["$schema"] == VALIDATOR.META_SCHEMA["$id"]
    VALIDATOR.check_schema(schema())


def test_repository_cluster_yaml_matches_the_schema() -> None:
    found = yaml.safe_load((ROOT / "cluster.yaml").read_text())

    VALIDATOR.validate(found)


def test_the_defaults_in_the_schema_are_the_defaults() -> None:
    text = yaml.safe_dump(defaults(schema()))

    reading = parse_spec(text.encode())

    assert reading.spec == Spec()
    VALIDATOR.validate(yaml.safe_load(text))


def test_schema_settings_and_descriptions_match() -> None:
    def paths(rule: dict[str, Any], path: str = "") -> set[str]:
        found = set()
        for key, each in rule["properties"].items():
            found |= {f"{path}{key}"}
            if "properties" in each:
                found |= paths(each, f"{path}{key}.")
        return found

    assert paths(schema()) == {*SETTINGS, *SECTIONS}


@pytest.mark.parametrize("document", list(invalid_documents()))
def test_schema_rejects_files_that_the_parser_refuses(document):
    assert not VALIDATOR.is_valid(document)


def test_the_schema_is_printed_as_it_is(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["schema"]) == 0
    assert json.loads(capsys.readouterr().out) == schema()

    assert main(["schema", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["json_schema"] == schema()


@pytest.mark.parametrize("name", [name for name, row in SETTINGS.items() if row.setting.bounds])
def test_both_bounds_of_a_setting_are_allowed_by_its_rule_and_the_schema(name: str) -> None:
    row = SETTINGS[name]

    for bound in row.setting.bounds:
        assert row.rule(Scalar(Mark(), str(bound), quoted=False)) > 0
        Draft202012Validator(row.rule.schema).validate(bound)


@pytest.mark.parametrize(("text", "size"), [("1TiB", 2**40), ("64TiB", 2**46), ("2TB", 2 * 10**12)])
def test_the_size_of_the_cache_can_be_given_in_terabytes(text: str, size: int) -> None:
    assert parse_spec(f"cache: {{max_bytes: {text}}}".encode()).spec.cache_bytes == size
