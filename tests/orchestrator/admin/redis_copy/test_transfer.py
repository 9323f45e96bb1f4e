"""The comparison after a copy, with fingerprints in memory and on disk."""

import time

import pytest

from orchestrator.admin.data.files.rows import Row
from orchestrator.admin.data.redis_copy import ledger
from orchestrator.admin.data.redis_copy.findings import Findings
from orchestrator.admin.data.redis_copy.scratch import scratch_database
from orchestrator.admin.data.redis_copy.sides import Chunk
from orchestrator.admin.data.redis_copy.transfer import Transfer
from orchestrator.progress import ProgressNotes

NAMES = sorted(b"%d" % number for number in range(5 * ledger.PARTITIONS))


class Databases(dict):
    def chunks(self, database):
        rows = [Row(*item) for item in self[database].items()]
        for start in range(0, len(rows), 300):
            yield Chunk(rows[start : start + 300], time.monotonic())

    def write(self, database, rows):
        self.setdefault(database, {}).update((row.key, row.value) for row in rows)
        return []


@pytest.fixture(params=[0, 200_000, ledger.BUFFER_BYTES], ids=["disk", "both", "memory"])
def scratch(request, monkeypatch):
    monkeypatch.setattr(ledger, "BUFFER_BYTES", request.param)
    with scratch_database() as database:
        yield database


def subjects_by_code(findings):
    return {problem.code: list(findings.subjects(problem)) for problem in findings.problems}


def test_every_difference_is_attributed_to_its_side(scratch):
    source, destination = Databases({0: dict.fromkeys(NAMES, b"old")}), Databases()
    findings = Findings(scratch)
    transfer = Transfer({0: 3}, scratch, findings, ProgressNotes())
    transfer.copy(source, destination, len(NAMES))
    destination[3].update(dict.fromkeys(NAMES[::2], b"new"))
    for name in NAMES[::3]:
        del source[0][name]

    transfer.compare_destination(destination)
    transfer.compare_source(source, transfer.routes)

    assert subjects_by_code(findings) == {
        "destination_differs": [(3, name, "different value") for name in NAMES[::2]],
        "source_changed": [(0, name, "deleted; its copy remains") for name in NAMES[::3]],
    }


def test_emptied_database_is_reported_although_another_database_has_the_same_name(scratch):
    source = Databases({database: {b"key": b"value"} for database in range(3)})
    findings = Findings(scratch)
    transfer = Transfer({0: 0, 1: 1, 2: 0}, scratch, findings, ProgressNotes())
    transfer.copy(source, Databases(), 3)

    transfer.compare_source(source, {2: 0})

    assert subjects_by_code(findings) == {
        "name_conflict": [(2, b"key", "also in database 0")],
        "source_changed": [(database, b"key", "deleted; its copy remains") for database in (0, 1)],
    }
