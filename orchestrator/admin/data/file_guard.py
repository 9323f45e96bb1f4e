"""Protects the jobs of the cluster from the import of a file, as from an import from Redis."""

from typing import Final

from ...display import counted, shorten
from ...errors import CheckFailed
from ...progress import ProgressNotes
from .capacity import database_of
from .client import OneShotClient
from .importer import Importer
from .redis_copy.receipts import ReceiptNames
from .redis_copy.write_guard import WriteGuard
from .replaced_keys import ReplacedKeys, read_job_databases

FORCE_HINT: Final = (
    "--force      replaces such keys, and destroys the jobs in them\n"
    "--prefix P   imports only other keys"
)


def guard_jobs(
    client: OneShotClient, importer: Importer, file_id: bytes, notes: ProgressNotes, *, force: bool
) -> list[str]:
    """Guard the databases that hold jobs, or will after the checked import.

    A file may replace only the unchanged keys of a file with the same ``file_id``. The result is
    the warning of a dry run, if ``force`` would replace other keys.

    Raises:
        CheckFailed: there are other keys, and ``force`` is False.
    """
    databases = importer.job_databases.union(read_job_databases(client, importer.memory))
    importer.replaced = ReplacedKeys(databases)
    guards = importer.guards = {
        one: WriteGuard(client, one, ReceiptNames({file_id}, [one], one), notes, overwrite=force)
        for one in databases
    }
    conflicts = (
        item["key"].decode(errors="replace")
        for item in importer.guarded_keys()
        if not guards[database_of(item["key"])].has_imported(item["mod_rev"])
    )
    if (first := next(conflicts, None)) is None:
        return []
    keys = (
        f"{counted(1 + sum(1 for _ in conflicts), 'key')} that clients or other imports have "
        f"written in a database with jobs, such as {shorten(first)!r}"
    )
    if not force:
        raise CheckFailed(
            f"the input would replace {keys}", hint=FORCE_HINT, nothing_was="imported"
        )
    return [f"--force would replace {keys}, and destroy the jobs in them"]
