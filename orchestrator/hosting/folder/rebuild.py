"""Rebuilds cluster.json if it is missing or damaged.

The sources are the settings files of the nodes, the running nodes if their folder was deleted, or
the identities in the data directories. Two facts are only in cluster.json, and are lost: which
nodes were stopped on purpose, and an unfinished membership change.
"""

import re
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec

from raftcache.common.network.addresses import split_address
from raftcache.common.system.port_users import listening_ports
from raftcache.common.system.process_details import arguments_of
from raftcache.settings import SLOW_MOTION_FILE
from raftcache.status import Status

from ...admin.cluster import NodeRecord
from ...admin.observe.probe import Prober
from ..config.spec import GATEWAY
from ..processes.process import processes_of_run
from ..processes.runs import Run, run_in
from .paths import Paths

ASK_SECONDS = 1.0
_NODE_NAME = re.compile(r"n([1-9][0-9]*)")

Fields = dict[str, Any]


def rebuild(paths: Paths) -> Fields | None:
    """Return the fields of cluster.json that can be found; None if nothing is left."""
    run = run_in(paths.run)
    fields = _from_settings(paths) or (_from_nodes(run) if run else _from_identities(paths))
    if fields is None:
        return None
    host, port, number = _first_port(fields["nodes"])
    fields |= {"format": 1, "bootstrapped": True, "host": host, "base_port_auto": False}
    fields["base_port"] = port - number
    fields |= _gateway(paths)
    fields["slow"] = _read(paths.run / SLOW_MOTION_FILE).get("slow", 1)
    fields["run_id"] = run.run_id if run else ""
    fields["supervisor"] = msgspec.to_builtins(run.supervisor) if run else None
    return fields


def _from_settings(paths: Paths) -> Fields | None:
    found = []
    for path in sorted(paths.run.glob("*.json")):
        settings = _read(path)
        if "node_id" in settings and paths.data(settings["node_id"]).is_dir():
            found.append(settings)
    if not found:
        return None
    first_found = found[0]
    return {
        "cluster": first_found["cluster"],
        "cluster_id": first_found["cluster_id"],
        "durability": first_found.get("storage", {}).get("durability", "fsync"),
        "authentication": "keys" in first_found,
        "nodes": [
            NodeRecord(
                settings["node_id"],
                settings["incarnation"],
                settings["client_endpoint"],
                settings["peer_endpoint"],
                settings["events_endpoint"],
            )
            for settings in found
        ],
    }


def _from_nodes(run: Run) -> Fields | None:
    """Ask the running nodes of a cluster whose folder was deleted."""
    endpoints = {}
    for process in processes_of_run(run.run_id):
        arguments = arguments_of(process.pid)
        ports = listening_ports(process.pid) if "raftcache.node" in arguments else []
        if ports:
            endpoints[arguments[-1].removesuffix(".json")] = f"tcp://127.0.0.1:{ports[0]}"
    with closing(Prober(endpoints)) as prober:
        statuses = prober.statuses(endpoints, ASK_SECONDS)
        replies = prober.query(statuses, "members", ASK_SECONDS).values()
    members = max(replies, key=lambda reply: reply["configuration_index"], default=None)
    if members is None:
        return None
    status = Status.of(next(iter(statuses.values())))
    return {
        "cluster": status.cluster,
        "cluster_id": status.cluster_id,
        "durability": status.durability,
        "nodes": [
            _record(
                member["id"],
                member["incarnation"],
                member["client"],
                member["peer"],
                member["role"],
            )
            for member in members["members"]
        ],
    }


def _from_identities(paths: Paths) -> Fields | None:
    """Read the identity of each node from its data directory."""
    from raftcache.errors import RaftCacheError  # noqa: PLC0415 - the storage is rarely needed
    from raftcache.storage.files import OS_FILES  # noqa: PLC0415 - likewise
    from raftcache.storage.identity import read_identity  # noqa: PLC0415 - likewise

    nodes = []
    first = None
    for folder in sorted(paths.nodes.glob("*")):
        try:
            identity = read_identity(OS_FILES, str(folder))
        except (OSError, RaftCacheError):
            return None
        if identity is None or identity.node_id != folder.name:
            continue  # the archived directory of a node that has left the cluster
        place = next(
            (member for member in identity.configuration.members if member.node_id == folder.name),
            None,
        )
        if place is None:
            return None
        first = first or identity
        nodes.append(
            _record(folder.name, identity.incarnation, place.client_endpoint, place.peer_endpoint)
        )
    if first is None:
        return None
    return {
        "cluster": "",
        "cluster_id": first.cluster_id,
        "durability": first.durability,
        "nodes": nodes,
    }


def _record(name: str, incarnation: int, client: str, peer: str, role: str = "voter") -> NodeRecord:
    events = split_address(client).events
    return NodeRecord(name, incarnation, client, peer, events, voter=role == "voter")


def _first_port(nodes: list[NodeRecord]) -> tuple[str, int, int]:
    """Return the host, client port and number of the first node whose name has a number."""
    for node in nodes:
        host, port = split_address(node.client)
        if number := _NODE_NAME.fullmatch(node.name):
            return host, port, int(number[1])
    return host, port, 1


def _gateway(paths: Paths) -> Fields:
    """Return the addresses of the gateway, and its name if it has a certificate."""
    settings = _read(paths.settings(GATEWAY))
    if "port" not in settings:
        return {}
    name = next(iter(settings.get("names", [])), settings["host"]) if "tls" in settings else ""
    return {
        "gateway": "" if settings["port"] is None else "{host}:{port}".format(**settings),
        "gateway_name": name,
        "plaintext": settings.get("plaintext", False),
        "redis": "{host}:{port}".format(**settings["redis"]) if "redis" in settings else "",
    }


def _read(path: Path) -> Fields:
    try:
        found = msgspec.json.decode(path.read_bytes())
    except (OSError, msgspec.DecodeError):
        return {}
    return found if isinstance(found, dict) else {}
