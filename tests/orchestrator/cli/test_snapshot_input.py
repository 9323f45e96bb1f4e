"""Commands read snapshots from standard input and pipes, and overwrite no file unasked."""

import bz2
import errno
import gzip
import json
import lzma
import os
import sys
import tempfile

import pytest

from orchestrator import progress
from orchestrator.admin.data.exporter import Exporter
from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.client import Client, RequestError
from tests.support.shell import SMALL_LOG, cluster_in

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    folder = tmp_path_factory.mktemp("input")
    with cluster_in(folder, f"nodes: 1\nbase_port: auto\n{SMALL_LOG}") as shell:
        shell.document("set", "a", "b")
        shell.document("snapshot", "save", "saved")
        yield shell


@pytest.fixture
def send(shell, monkeypatch):
    """Return a function that sends the backup to standard input, and returns the pipe's path."""
    reading, writing = os.pipe()

    def send(length=None, pack=bytes):
        os.write(writing, pack((shell.folder / "saved").read_bytes()[:length]))
        os.close(writing)
        return f"/dev/fd/{reading}"

    with os.fdopen(reading) as pipe:
        monkeypatch.setattr(sys, "stdin", pipe)
        yield send


@pytest.mark.parametrize("action", [["inspect"], ["restore", "--wipe"]])
@pytest.mark.parametrize("by_path", [False, True])
def test_a_backup_is_read_from_a_pipe(shell, send, action, by_path):
    path = send()
    name = path if by_path else "-"

    document = shell.document("snapshot", *action, name)

    assert (document["keys"], document["file"]) == (1, name)


@pytest.mark.parametrize(("length", "code"), [(0, 64), (-1, 78)])
def test_incomplete_input_deletes_nothing(shell, send, length, code):
    before = shell.remembered()
    send(length)

    document = shell.document("snapshot", "restore", "-", "--wipe", code=code)

    assert "standard input" in document["message"]
    assert shell.remembered() == before


def test_the_advice_names_no_temporary_file(shell, send):
    send()

    assert "restore - --wipe" in shell.document("snapshot", "restore", "-", code=78)["hint"]


def test_an_export_keeps_a_file_that_was_created_meanwhile(shell, monkeypatch):
    shell.document("up")
    file = shell.folder / "keys.jsonl"

    def pages(_):
        file.write_text("of another program")
        return []

    monkeypatch.setattr(Exporter, "pages", pages)

    assert (shell("export", file.name)[0], file.read_text()) == (64, "of another program")


def test_an_import_refuses_a_truncated_snapshot(shell):
    shell.document("up")
    (shell.folder / "cut").write_bytes((shell.folder / "saved").read_bytes()[:-1])

    code, _, err = shell("import", "cut")

    assert (code, "nothing was imported" in err) == (64, True)


@pytest.mark.parametrize(
    ("module", "program"), [(gzip, "gunzip"), (lzma, "unxz"), (bz2, "bunzip2")]
)
@pytest.mark.parametrize(
    ("command", "code"), [("snapshot restore", 78), ("snapshot inspect", 1), ("import", 64)]
)
def test_a_compressed_backup_is_not_called_damaged(shell, send, module, program, command, code):
    shell.document("up")
    send(pack=module.compress)

    message = shell.document(*command.split(), "-", code=code)["message"]

    assert "standard input" in message
    assert f"is compressed: unpack it first, with {program}" in message
    assert ("; nothing was" in message) == (command != "snapshot inspect")


@pytest.mark.parametrize("by_path", [False, True])
def test_a_snapshot_is_imported_from_a_pipe(shell, send, by_path):
    shell.document("up")
    shell.document("set", "a", "changed")
    path = send()

    shell.document("import", path if by_path else "-")

    assert shell("get", "a")[1] == "b\n"


def test_the_import_of_a_backup_reports_no_export(shell, monkeypatch):
    shell.document("up")
    monkeypatch.setattr(progress, "NOTIFY_SECONDS", 0)

    code, out, err = shell("import", "saved")

    assert (code, "read 1 of about 1 keys" in err) == (0, True)
    assert "export" not in out + err


def test_the_temporary_node_of_an_import_needs_a_credential(shell, monkeypatch):
    shell.document("up")
    start = TemporaryCluster.up
    authenticates = []

    def start_and_read(site):
        start(site)
        authenticates.append(site.cluster.state.authentication)
        with (
            Client(site.endpoints["n1"], key="", timeout=0.5) as client,
            pytest.raises(RequestError),
        ):
            client.get("a")

    monkeypatch.setattr(TemporaryCluster, "up", start_and_read)

    assert (shell.document("import", "saved")["written"], authenticates) == (1, [True])


@pytest.mark.parametrize(
    ("command", "failing"),
    [
        ("import -", "orchestrator.cli.streams.format_size"),
        ("snapshot restore -", "orchestrator.cli.streams.format_size"),
        ("import saved", "orchestrator.cli.snapshot_import.restore_snapshot"),
        ("snapshot save -", "orchestrator.hosting.lifecycle.snapshots.save_snapshot"),
    ],
)
def test_a_full_temporary_folder_is_named(shell, send, monkeypatch, command, failing):
    def fail(*_arguments, **_options):
        raise OSError(errno.ENOSPC, "No space left on device")

    shell.document("up")
    send()
    monkeypatch.setattr(failing, fail)

    code, _, err = shell(*command.split())

    assert (code, "TMPDIR" in err) == (1, True)
    assert f"the temporary folder {tempfile.gettempdir()} " in err


def test_a_repeated_key_is_imported_once_with_its_last_value(shell):
    shell.document("up")
    long_list = {"key": "redis/0/twice", "type": "list", "elements": ["a"] * 2_000}
    lines = [{"key": "twice", "value": "1"}, long_list, long_list, {"key": "twice", "value": "2"}]
    (shell.folder / "twice.jsonl").write_text("\n".join(map(json.dumps, lines)))

    result = shell.document("import", "twice.jsonl")

    assert (result["keys"], result["written"], result["replaced"]) == (2, 2, 0)
    assert "the input repeats 2 keys" in result["warnings"][0]
    assert shell("get", "twice")[1].strip() == "2"
