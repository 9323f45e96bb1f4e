"""Which settings of a file a temporary cluster takes."""

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.temporary_settings import with_settings_of
from orchestrator.hosting.temporary import with_job_database

JOBS = with_job_database("")
PREFIXES = "cache:\n  never_evict:\n    - 3\n    - '@x'\n    - a:b/\n    - :1:x\n    - 'job:'\n"


@pytest.mark.parametrize(
    ("text", "shape", "expected"),
    [
        ("", "", ""),
        ("limits:\n", JOBS, JOBS),
        ("nodes: 5\nstorage: {durability: memory}\ngateway: {http: auto}\n", "", ""),
        (PREFIXES, JOBS, PREFIXES),
        ("cache: {never_evict: []}", JOBS, ""),
        ("cache: {max_job_percent: 9}", JOBS, "cache: {max_job_percent: 9, never_evict: [15]}"),
        (
            "raft: {heartbeat: 20ms, election_timeout: 1s-2s}",
            "raft: {heartbeat: 30ms}\nstorage: {durability: os}\n",
            "raft: {heartbeat: 30ms, election_timeout: 1s-2s}\nstorage: {durability: os}\n",
        ),
    ],
)
def test_the_settings_are_combined(tmp_path, text, shape, expected):
    file = tmp_path / "mine.yaml"
    file.write_bytes(text.encode())

    combined = with_settings_of(file, shape)

    assert parse_spec(combined.encode()).spec == parse_spec(expected.encode()).spec


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("limits: {value: much}", "mine.yaml:1:17: limits.value"),
        ("raft: {heartbeat: 1s, election_timeout: 3s-6s}", "conflict with mine.yaml: raft.elect"),
    ],
)
def test_a_problem_names_the_file_of_the_user(tmp_path, text, message):
    file = tmp_path / "mine.yaml"
    file.write_text(text)

    with pytest.raises(BadConfiguration, match=message):
        with_settings_of(file, "raft: {election_timeout: 1s-2s}\n")
