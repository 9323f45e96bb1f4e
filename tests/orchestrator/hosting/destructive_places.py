"""Every place that deletes or overwrites files, or ends processes, and what protects the data.

test_destructive_places.py compares this list with the source, and test_guard.py tests the rules
with its commands.
"""

from typing import NamedTuple


class Place(NamedTuple):
    protection: str
    calls: dict[str, int]
    """The number of destructive calls in each module."""
    commands: tuple[str, ...] = ()


WIPES = ("down --wipe", "up --wipe", "snapshot restore backup --wipe")
STOPS = ("down", "stop n1", "restart n1", "restart --rolling")

PLACES = [
    Place(
        "`require_disposable` precedes each deletion, and `require_stoppable` each stop.",
        {
            "orchestrator/hosting/lifecycle/launch": 2,
            "orchestrator/hosting/lifecycle/new_cluster": 2,
            "orchestrator/hosting/lifecycle/snapshots": 2,
            "orchestrator/hosting/lifecycle/start": 1,
            "orchestrator/hosting/lifecycle/stop": 17,
            "orchestrator/hosting/lifecycle/volatile_data": 2,
        },
        (*WIPES, "down", "up", "snapshot restore backup"),
    ),
    Place(
        "`require_stoppable` precedes a planned stop. `kill` gives up the memory of a node.",
        {
            "orchestrator/cli/commands/top/terminal": 1,
            "orchestrator/hosting/cluster": 1,
            "orchestrator/hosting/lifecycle/process_control": 3,
        },
        (*STOPS, "kill n1"),
    ),
    Place(
        "`require_disposable`, and the plan of the recovery (test_recovery_folder.py).",
        {
            "orchestrator/hosting/lifecycle/recover": 2,
            "orchestrator/hosting/lifecycle/recovery_folder": 11,
        },
        ("recover --yes",),
    ),
    Place(
        "`require_disposable`, and the old folders stay until the cluster is ready (test_move.py).",
        {"orchestrator/hosting/lifecycle/move": 5},
    ),
    Place(
        "A majority has committed the change, and `require_disposable` precedes a deletion.",
        {
            "orchestrator/hosting/membership/effects": 5,
            "orchestrator/hosting/membership/execute": 1,
        },
        ("add", "remove n1", "replace n1", "scale 2"),
    ),
    Place(
        "`require_expendable` precedes the end of a node, and only the play's state is replaced.",
        {"orchestrator/verification/chaos/play/cleanup": 1},
    ),
    Place(
        "Only older backups with the name and the id of the cluster are deleted.",
        {"orchestrator/hosting/folder/backups": 1},
        ("snapshot save backups --keep 1",),
    ),
    Place(
        "They act for the callers that are listed here.",
        {
            "orchestrator/files": 8,
            "orchestrator/hosting/folder/data_folders": 12,
            "orchestrator/hosting/processes/process": 1,
            "orchestrator/hosting/supervision/supervisor": 9,
            "raftcache/common/system/process_state": 2,
            "raftcache/node/faulty_files": 1,
            "raftcache/storage/files": 5,
        },
    ),
    Place(
        "A node changes only a directory that it has locked, and that has no other identity.",
        {
            "raftcache/node/fault_file": 1,
            "raftcache/storage/backup": 2,
            "raftcache/storage/claim": 1,
            "raftcache/storage/clock_file": 2,
            "raftcache/storage/directory": 1,
            "raftcache/storage/identity": 1,
            "raftcache/storage/recovery": 2,
            "raftcache/storage/snapshot_catalog": 2,
            "raftcache/storage/snapshot_export": 3,
            "raftcache/storage/snapshot_file": 3,
            "raftcache/storage/wal": 6,
            "raftcache/storage/wal_format": 3,
        },
    ),
    Place(
        "The cluster or the folder is temporary, and the command has created it.",
        {
            "orchestrator/hosting/temporary": 6,  # One overwrites earlier copies of the logs.
            "orchestrator/verification/bench/measure": 1,
            "orchestrator/verification/bench/profiling": 2,
            "orchestrator/verification/chaos/injection/agenda": 1,
            "orchestrator/verification/chaos/injection/file_damage": 2,
            "orchestrator/verification/chaos/injection/process_pool": 5,
            "orchestrator/verification/chaos/injection/step_commands": 2,
            "orchestrator/verification/chaos/jobs/gateways": 2,
            "orchestrator/verification/chaos/jobs/job_load": 1,
            "orchestrator/verification/chaos/reporting/results": 1,
            "orchestrator/verification/chaos/runner": 2,
            "orchestrator/verification/demo/demo": 2,
        },
    ),
    Place(
        "Settings, credentials, sockets and logs, or processes that hold no data.",
        {
            "orchestrator/cli/commands/config": 1,
            "orchestrator/cli/commands/render": 1,
            "orchestrator/cli/first_process": 1,
            "orchestrator/hosting/credentials": 4,
            "orchestrator/hosting/folder/fault_file": 1,
            "orchestrator/hosting/folder/node_settings": 3,
            "orchestrator/hosting/folder/paths": 2,
            "orchestrator/hosting/folder/state": 2,
            "orchestrator/hosting/processes/job_marks": 1,
            "orchestrator/hosting/processes/signals": 1,
            "orchestrator/hosting/processes/watchdog": 1,
            "orchestrator/hosting/readiness": 1,
            "orchestrator/hosting/standalone/launch": 2,
            "orchestrator/hosting/supervision/gateway": 7,
            "orchestrator/hosting/supervision/handover": 1,
            "orchestrator/hosting/supervision/password": 1,
            "orchestrator/hosting/supervision/supervisord": 2,
            "orchestrator/hosting/processes/runs": 1,
            "raftcache/common/system/unix_sockets": 1,
            "raftcache/gateway/access/token_file": 1,
            "raftcache/gateway/redis/execution/server/clients": 1,
            "raftcache/gateway/redis/scripts/workers": 5,
            "raftcache/gateway/settings_file": 3,
        },
    ),
]
COMMANDS = sorted({command for place in PLACES for command in place.commands})
