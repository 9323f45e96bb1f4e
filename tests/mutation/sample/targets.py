"""The files with decisions, each with the nearest tests. The quickest tests come first."""


def nearest(source, *names):
    """Pair a source file with test files, which are named relative to its package's tests."""
    package = "/".join(source.split("/")[:2])
    return source, [f"tests/{package}/{name}.py" for name in names]


RECOVERY = ["test_recover", "test_recovery_folder"]
ADMISSION = ["memory/test_admission", "memory/test_ledger", "memory/test_quota"]
RESERVES = ["memory/test_reserves", "memory/test_job_memory"]

TARGETS = {
    "recovery": [
        nearest("raftcache/storage/salvage.py", "test_salvage_choice", "test_salvage"),
        nearest("raftcache/storage/restore.py", "test_restore"),
        nearest("orchestrator/hosting/lifecycle/recover.py", *RECOVERY),
        nearest("orchestrator/hosting/lifecycle/recovery_folder.py", *RECOVERY),
        nearest("orchestrator/hosting/lifecycle/recovery_space.py", *RECOVERY),
    ],
    "advice": [
        nearest("raftcache/monitoring/health/diagnosis.py", "health/test_diagnosis"),
        nearest(
            "raftcache/monitoring/health/verdict.py", "health/test_verdict", "health/test_problems"
        ),
        nearest("raftcache/node/memory/explanation.py", "memory/test_explanation"),
        nearest("orchestrator/cli/connection_hints.py", "test_connection_hints"),
        nearest("orchestrator/hosting/folder/restart_advice.py", "test_restart_advice"),
    ],
    "deletion": [
        nearest("orchestrator/hosting/folder/backups.py", "test_backups"),
        nearest(
            "orchestrator/hosting/folder/data_folders.py",
            "test_data_folders",
            "test_recover",
        ),
        nearest("orchestrator/hosting/last_copy.py", "test_last_copy"),
        nearest(
            "orchestrator/hosting/lifecycle/volatile_data.py",
            "test_volatile_data",
            "test_changed_size",
        ),
    ],
    "credentials": [
        nearest("orchestrator/hosting/credentials.py", "test_credential_folder"),
        nearest("orchestrator/hosting/folder/authentication.py", "test_local_credentials"),
        nearest("orchestrator/hosting/supervision/password.py", "test_password"),
    ],
    "admission": [
        nearest("raftcache/node/memory/admission.py", *ADMISSION),
        nearest("raftcache/node/memory/quota.py", *ADMISSION),
        nearest("raftcache/node/memory/ledger.py", *ADMISSION),
        nearest(
            "raftcache/node/memory/exemptions.py", "memory/test_admission", "memory/test_exemptions"
        ),
        nearest("raftcache/node/memory/job_reserve.py", *RESERVES),
        nearest("raftcache/node/memory/job_share.py", *RESERVES),
    ],
}
