"""Every file that a start needs is written by `replace_file`, and survives a power cut."""

import ast
import fcntl
import os
import re
from collections import Counter

import pytest

from orchestrator.files import replace_file
from raftcache.gateway.access.token_file import create_tokens
from tests.support.paths import ROOT

OTHER_WRITES = {
    "raftcache/storage/files.py": (2, "the implementation, and the lock"),
    "orchestrator/files.py": (3, "the implementation, and exports, which are synced too"),
    "orchestrator/hosting/folder/data_folders.py": (1, "a synced copy of a log or a snapshot"),
    "orchestrator/cli/dispatch.py": (1, "the report of a defect"),
    "orchestrator/cli/snapshot_import.py": (1, "a temporary copy of input"),
    "orchestrator/cli/streams.py": (3, "output to a device, and temporary copies of input"),
    "orchestrator/hosting/folder/fault_log.py": (1, "log messages"),
    "orchestrator/hosting/folder/paths.py": (1, ".gitignore"),
    "orchestrator/hosting/folder/state.py": (1, "a lock"),
    "orchestrator/hosting/processes/job_marks.py": (1, "the mark of a running process"),
    "orchestrator/hosting/supervision/supervisor.py": (1, "the output of supervisord"),
    "orchestrator/hosting/supervision/supervisord.py": (1, "log messages"),
    "orchestrator/hosting/temporary.py": (3, "a cluster that ends with its program, and its logs"),
    "raftcache/gateway/settings_file.py": (2, "the report of a running gateway"),
}
"""How often a module writes a file in another way, and why a start does not depend on that."""

WRITING = re.compile(
    r"\.write_(text|bytes)\(|\bshutil\.(copy|copy2|copyfile|copytree|move)\(|\bmkstemp\("
    r"|\bO_(CREAT|TRUNC)\b|open\(.*'(r\+|[wxa])[bt+]*'"
)


@pytest.mark.slow
def test_no_module_has_a_way_of_its_own_to_write_a_file():
    found = Counter()
    for path in [*ROOT.glob("raftcache/**/*.py"), *ROOT.glob("orchestrator/**/*.py")]:
        text = path.read_text()
        # Scenarios and benchmarks write only results.
        if "verification" not in path.parts and re.search(r"open\(|write_|shutil|mkstemp", text):
            lines = ast.unparse(ast.parse(text)).splitlines()
            found.update(str(path.relative_to(ROOT)) for line in lines if WRITING.search(line))

    unexplained = found - Counter({name: count for name, (count, _) in OTHER_WRITES.items()})
    assert not unexplained, "use `replace_file`, or add the reason to OTHER_WRITES"


@pytest.mark.parametrize("write", [create_tokens, lambda path: replace_file(path, b"content")])
def test_the_content_is_synced_before_its_name_and_the_folder_after(tmp_path, monkeypatch, write):
    path = tmp_path / "file"
    synced = []

    def sync(handle):
        found = os.fstat(handle)
        synced.append((found.st_ino, found.st_size, path.exists()))

    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(os, "fdatasync", sync, raising=False)
    monkeypatch.delattr(fcntl, "F_FULLFSYNC", raising=False)  # macOS then uses fsync

    write(path)

    file, folder = path.stat(), tmp_path.stat()
    assert synced == [(file.st_ino, file.st_size, False), (folder.st_ino, folder.st_size, True)]
