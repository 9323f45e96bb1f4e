"""`recover`: rebuilds a cluster whose majority is damaged."""

from raftcache.common.text.names import join_names
from raftcache.common.text.program import PROGRAM
from raftcache.storage.salvage import Findings, Salvage

from ...display import counted, from_here
from ...errors import CheckFailed
from ...hosting.lifecycle.recover import recover_cluster
from ..command import CommandCall, command, switch
from ..console import Console, agrees
from ..status_table import key_count, view_as_json


@command(switch("--yes", help="do not ask for confirmation"))
def run_recover(call: CommandCall) -> None:
    """Rebuild a cluster whose majority is damaged, from the data that is left.

    The command combines the newest intact snapshot of any node with the most up-to-date log that
    continues it. It shows what it has found, and whether writes may be missing, and asks for
    confirmation. Then it restores this data to a new cluster with the same addresses, and starts
    it. As after `snapshot restore`, all sessions have ended. The old folders are kept. After an
    interruption, repeat the command.

    The command refuses with exit code 64 if `start` or `replace` can repair the cluster.

    Examples:
        bin/cluster recover
        bin/cluster recover --yes --json   # for a script
    """
    console = call.console

    def confirm(found: Salvage) -> None:
        _print_findings(console, found)
        if not call.options.yes and (console.as_json or not agrees("Rebuild the cluster?")):
            raise CheckFailed(
                f"nothing was done; {_loss(found)}" if console.as_json else "nothing was done",
                hint=f"{PROGRAM} recover --yes   does not ask",
            )

    kept, findings, started = recover_cluster(call.paths, confirm, console.note)
    view = started.view
    keys = key_count(view) or 0
    console.say(
        f"recovered {counted(keys, 'key')}: {view.leader} leads {counted(len(view.nodes), 'node')}"
    )
    if findings["writes_may_be_missing"]:
        console.say(console.paint("  acknowledged writes may be missing", "yellow"))
    console.say(f"  the old folders are kept in {from_here(kept)}")
    console.document(**findings, keys=keys, kept=str(kept), view=view_as_json(view))


def _print_findings(console: Console, found: Salvage) -> None:
    rows = [
        [name, f"up to entry {own.snapshot_index:,}" if own.snapshot else "none", _log_of(own)]
        for name, own in found.findings.items()
    ]
    console.table(["node", "sound snapshot", "log"], rows, "lll")
    sources = [f"the snapshot of {found.snapshot_node}"] if found.snapshot_node else []
    if nodes := found.log.nodes:
        sources.append(f"the {'log' if len(nodes) == 1 else 'logs'} of {join_names(nodes)}")
    console.say()
    console.say_wrapped(
        f"the data up to entry {found.log.end.last_index:,} is in {', and '.join(sources)}"
    )
    console.say_wrapped(console.paint(_loss(found), "green" if found.is_complete else "yellow"))
    console.say_wrapped("all sessions will end, with their locks and the keys bound to them")
    console.say_now("")


def _log_of(own: Findings) -> str:
    if own.end is None:
        return "none"
    if own.is_damaged and not own.end.last_index:
        return "damaged, no entry can be read"
    if own.is_damaged:
        return f"damaged, the last readable entry is {own.end.last_index:,}"
    return f"sound, up to entry {own.end.last_index:,}"


def _loss(found: Salvage) -> str:
    if found.is_complete:
        return "no acknowledged write is missing"
    if found.newest_end > found.log.end:
        why = f"the log went on to entry {found.newest_end.last_index:,}, but has a gap"
    else:
        why = "the damaged or lost logs may have had later entries"
    return f"acknowledged writes may be missing: {why}"
