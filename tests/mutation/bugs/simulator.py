"""Mistakes of the simulator itself, with which it would reject a correct cluster."""

from ..bug import Edit, bug

_PACKAGE = "orchestrator.verification.simulation"
_TURN = f"{_PACKAGE}.invariants.elections:Elections.on_turn"
_DISK = f"{_PACKAGE}.nemesis.disk_faults"

SIMULATOR_BUGS = (
    bug(
        "simulator: checks a refusal against the term in which it is sent",
        "a message is checked against the state in which it was decided",
        Edit(_TURN, "if not process.outputs:", "if True:"),
    ),
    bug(
        "simulator: counts each restart of a timer as a new timeout",
        "a few equal election timeouts may be an accident",
        Edit(
            _TURN,
            "self._draws += known.role is None"
            " or (role != known.role and state.role in CANDIDATES)",
            "self._draws += state.election_ticks < getattr(process, 'timer', 0)\n"
            "process.timer = state.election_ticks",
        ),
    ),
    bug(
        "simulator: misses what a leader commits in the turn of its crash",
        "the messages of an unfinished turn may have been sent",
        Edit(
            f"{_PACKAGE}.invariants.safety:Checks.on_death", "self._add_committed(process)", "pass"
        ),
    ),
    bug(
        "simulator: does not restart a node whose disk failed at the last moment",
        "progress is expected only after all faults have had their effect",
        Edit(f"{_PACKAGE}.verdict.liveness:heal_cluster", "_has_failed(process)", "False"),
    ),
    bug(
        "simulator: expects a node to refuse a directory without an identity",
        "a node without an identity joins as a new member",
        Edit(f"{_DISK}:swap_directories", "if IDENTITY_NAME not in other.files():", "if False:"),
    ),
    bug(
        "simulator: forgets a node's snapshots while its files are exchanged",
        "what a node has acknowledged was on its disk at that time",
        Edit(f"{_PACKAGE}.world.host:SimulatedHost.newest_snapshot", "self.replaced_files", "None"),
    ),
    bug(
        "simulator: makes sectors unreadable on any number of nodes",
        "data is never lost on a majority",
        Edit(f"{_DISK}:fail_call", 'if call == "read" and code == errno.EIO:', "if False:"),
    ),
    bug(
        "simulator: damages the only snapshot that a node keeps",
        "a snapshot is damaged only if an older one can replace it",
        Edit(f"{_DISK}:corrupt_snapshot", "faults.cluster.profile.snapshots_kept < 2", "False"),
    ),
)
