"""`credentials create`, `add`, `replace`, `revoke` and `list`: what authenticates connections."""

from pathlib import Path

from raftcache.common.text.program import PROGRAM_NAME

from ...display import shell_word
from ...errors import UsageError
from ...hosting.credentials import CLUSTER, CredentialFolder
from ...hosting.folder.paths import Paths
from ..command import CommandCall, argument, command, switch

_FOLDER = argument("folder", metavar="DIR", type=Path, help="the folder with the credentials")
_ROLES = ("read", "write", "admin")


def _names(text: str) -> list[str]:
    names = [name.strip() for name in text.split(",")]
    if not all(names):
        raise ValueError("names of nodes are separated by commas, such as n1,n2,n3")
    return names


def _is_read_by_nodes(folder: CredentialFolder) -> bool:
    """Return whether this is the folder of a cluster on one host, whose nodes need no copies."""
    path = folder.path.resolve()
    paths = Paths(path.parent, None)
    return path == paths.credentials and paths.cluster_json.exists()


def _effect_on_nodes(folder: CredentialFolder, effect: str) -> str:
    """Return when the nodes apply a change of `trusted.json`, and whether to copy it first."""
    if _is_read_by_nodes(folder):
        return f"running nodes {effect} within a second"
    return f"copy trusted.json to all nodes: they {effect} within a second"


@command(
    argument("folder", metavar="DIR", type=Path, help="the folder for the credentials"),
    argument("--nodes", type=_names, required=True, metavar="N1,N2", help="the names of the nodes"),
)
def run_credentials_create(call: CommandCall) -> None:
    """Create the credentials of a cluster that listens on a network.

    The folder gets a file for each node, a file for a client with the role admin, and
    `trusted.json` with all public keys. A node needs `trusted.json` and its own file.

    Examples:
        bin/cluster credentials create keys --nodes n1,n2,n3
        raftcache node --keys keys …                  # on each host
        RAFTCACHE_KEY=keys/client-admin.json python service.py
    """
    folder = CredentialFolder.create(call.options.folder, call.options.nodes)
    files = sorted(path.name for path in folder.path.glob("*.json"))
    call.console.say(f"created {', '.join(files)} in {folder.path}")
    call.console.say("each node needs trusted.json and its own file, each client only its own file")
    call.console.document(folder=str(folder.path), files=files)


@command(
    _FOLDER,
    argument("name", metavar="NAME", help="the name of the client or the node"),
    argument("--role", choices=_ROLES, help="what the client may do (default: write)"),
    switch("--node", help="create the credential for a node, not for a client"),
)
def run_credentials_add(call: CommandCall) -> None:
    """Create a credential for a client or for another node.

    The role `read` can read all data and the status. The role `write` can also change data, and
    `admin` can also change the cluster.

    Examples:
        bin/cluster credentials add keys web --role write
        bin/cluster credentials add keys dashboard --role read
        bin/cluster credentials add keys n4 --node
    """
    folder = CredentialFolder(call.options.folder)
    options = call.options
    if options.node and options.role:
        raise UsageError("--role is for clients, not for nodes")
    if options.node:
        path = folder.add_node(options.name)
    else:
        path = folder.add_client(options.name, options.role or "write")
    call.console.say(f"created {path}")
    call.console.say(_effect_on_nodes(folder, "accept it"))
    call.console.document(file=str(path))


_DONE = {
    "added": "{name} has a new credential; the old credential is valid, too",
    "used": "the nodes use the new key from their next start; clients accept both",
    "removed": "the old credential of {name} is not valid any more",
}
"""What a step has done."""
_ADVICE = {
    ("client", "added"): "copy trusted.json to all nodes, then the client's file to the client",
    ("node", "added"): "copy trusted.json to all nodes, then the node's file to the node",
    ("cluster", "added"): "copy trusted.json to all nodes, and their files to all clients",
    ("cluster", "used"): "copy their files to all nodes, and restart the nodes one by one",
    ("cluster", "removed"): "copy trusted.json to all nodes, and their files to all clients",
}
"""What to do afterwards, by the kind of the credential and the step."""
_UPDATE_COPIES = "if a client uses a copy of its file, update that copy"
_LOCAL_ADVICE = dict.fromkeys(_ADVICE, _UPDATE_COPIES) | {
    ("node", "added"): "the node reads its file from this folder",
    ("cluster", "used"): "restart the nodes one by one",
}
"""The same, if the nodes read the folder itself."""
_REFUSE = "refuse the credential"


@command(
    _FOLDER,
    argument(
        "name", metavar="NAME", help="a client or a node; cluster: the key that all nodes share"
    ),
    switch("--next", dest="proceed", help="take the next step"),
)
def run_credentials_replace(call: CommandCall) -> None:
    """Replace a credential while the cluster and its clients run.

    Both the old and the new credential are valid until the last step, so that no connection fails
    while files are copied. Each step prints what to do next.

    Examples:
        bin/cluster credentials replace keys web
        bin/cluster credentials replace keys web --next   # the client has its file
        bin/cluster credentials replace keys cluster      # identifies the nodes
    """
    folder = CredentialFolder(call.options.folder)
    options = call.options
    step = folder.replace(options.name, proceed=options.proceed)
    kind = "node" if options.name in folder.trusted.nodes else "client"
    kind = CLUSTER if options.name == CLUSTER else kind
    next_steps = _LOCAL_ADVICE if _is_read_by_nodes(folder) else _ADVICE
    advice = next_steps.get((kind, step)) or _effect_on_nodes(folder, _REFUSE)
    call.console.say(_DONE[step].format(name=options.name))
    call.console.say(advice)
    if options.name == CLUSTER and step != "used":
        keys = " ".join(folder.trusted.cluster)
        for absent in folder.absent_clients():
            call.console.say(
                f"client-{absent}.json is not here: write this into its `cluster`: {keys}"
            )
    if step != "removed":
        call.console.say(
            f"then run  {PROGRAM_NAME} credentials replace {shell_word(folder.path)} "
            f"{options.name} --next"
        )
    call.console.document(name=options.name, step=step, advice=advice)


@command(_FOLDER, argument("name", metavar="NAME", help="a client or a node"))
def run_credentials_revoke(call: CommandCall) -> None:
    """Make a credential invalid, and delete its file.

    A node closes the connections that use the credential within a second of receiving the new
    `trusted.json`.

    Examples:
        bin/cluster credentials revoke keys web
    """
    folder = CredentialFolder(call.options.folder)
    path = folder.revoke(call.options.name)
    call.console.say(f"revoked the credential of {call.options.name}, and deleted {path}")
    call.console.say(_effect_on_nodes(folder, _REFUSE))
    call.console.document(name=call.options.name, file=str(path))


@command(_FOLDER)
def run_credentials_list(call: CommandCall) -> None:
    """Show whose credentials are valid, and their roles.

    Examples:
        bin/cluster credentials list keys
    """
    trusted = CredentialFolder(call.options.folder).trusted
    rows = [("cluster", "", trusted.cluster)]
    rows += [(name, "node", keys) for name, keys in trusted.nodes.items()]
    rows += [(name, client.role, client.keys) for name, client in trusted.clients.items()]
    lines = [
        [name, role, "being replaced" if len(keys) > 1 else "", f"(){keys[-1]}"]  # without a colour
        for name, role, keys in rows
    ]
    call.console.table(["name", "role", "state", "public key"], lines, "llll")
    call.console.document(
        keys=[{"name": name, "role": role, "public": keys} for name, role, keys in rows]
    )
