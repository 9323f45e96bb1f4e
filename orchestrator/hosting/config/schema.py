"""Makes a JSON Schema of cluster.yaml from the table :data:`cluster_file.KEYS`."""

from typing import Any

from .cluster_file import KEYS
from .spec import Spec
from .validation import Check, Entry, Rule

DIALECT = "https://json-schema.org/draft/2020-12/schema"

MEANINGS = {
    "cluster": "Name of the cluster: letters, digits, - and _.",
    "nodes": "Number of nodes of a new cluster; they are called n1, n2, n3. With 3 nodes one may "
    "fail, with 5 nodes two. An even number tolerates no more failures than one node less.",
    "hosts": "Host names or IPv4 addresses for which `render` writes files, with one node on each. "
    "`up` starts all nodes on this host and does not use them.",
    "host": "Loopback address on which everything listens.",
    "base_port": "Node k listens on base_port + k for clients, on base_port + 100 + k for the "
    "other nodes, and on base_port + 200 + k for subscribers of its events. `auto` chooses free "
    "ports at the first `up`, and the same ones after `up --wipe` if they are still free.",
    "raft": "Timings of Raft.",
    "raft.heartbeat": "Interval between the heartbeats of the leader.",
    "raft.election_timeout": "A node starts an election if it has not heard its leader for this "
    "long; each chooses a random time from the range. At least three heartbeats.",
    "raft.detect_disconnects": "Start an election at once when the process of the leader has "
    "ended, without waiting for the election timeout.",
    "storage": "Data on disk.",
    "storage.durability": "`fsync`: an acknowledged write survives a power failure. `os`: it "
    "survives killed processes, but not a power failure. `memory`: nothing is written to disk; the "
    "data survives the loss of a minority of the nodes, and is gone after `down`.",
    "storage.segment": "Size of one file of the write-ahead log.",
    "storage.snapshot_wal": "A node writes a snapshot after about this much log, or after half the "
    "size of its last snapshot if that is more, and then deletes the log before it. A smaller "
    "value takes less disk space and makes restarts faster, but writes more.",
    "storage.snapshots_kept": "Number of snapshots to keep, with the log since the oldest one. A "
    "damaged snapshot is replaced by the one before it. Fewer are kept while space is low.",
    "limits": "Limits for clients.",
    "limits.value": "Largest value.",
    "limits.request": "Largest request, batches included.",
    "limits.clients": "Client connections per node. Each takes a file descriptor.",
    "limits.history": "Past changes that watches and `at_rev` can read, counted by their keys and "
    "previous values; at least three times `limits.value`. Each 8MiB hold up to 10,000 changes, "
    "100,000 at most. The setting of the leader applies to all nodes.",
    "chaos": "Fault injection.",
    "chaos.enabled": "Allow the commands that disturb the links between nodes.",
    "restart": "`on-crash`: a node that crashes is started again. `never`: it stays down. Nodes "
    "that were stopped with `kill` or `stop` stay down until `start`.",
    "gateway": "HTTP gateway. There is none unless `http` is set.",
    "gateway.http": "Address of the HTTP gateway. `auto` is base_port + 80, or a free port with "
    "`base_port: auto`. An address that other hosts can reach needs `gateway.tls`.",
    "gateway.tls": "HTTPS. Then every request needs a token; `up` prints where the tokens are.",
    "gateway.tls.certificate": "Path of the certificate in PEM format, relative to this file. It "
    "is read again when it changes.",
    "gateway.tls.key": "Path of the key of the certificate, without a password.",
    "gateway.names": "Names and addresses by which clients reach the gateway, besides that of "
    "`gateway.http`. Requests to other names are refused.",
    "gateway.node_routes": "Adding and removing nodes over HTTP. `token`: needs the token that "
    "`up` prints. `open`: needs no token. `off`: disabled.",
    "cache": "Memory for data.",
    "cache.max_bytes": "Memory for keys and values on each node.",
    "cache.eviction": "What happens to a write when `max_bytes` is reached. `volatile-lru` evicts "
    "keys with a time to live that have not been used recently, `allkeys-lru` any such keys. "
    "`none` refuses the write.",
}
"""Description of each key."""


def schema() -> dict[str, Any]:
    """Return the schema with the allowed values, description and default of each key."""
    return {
        "$schema": DIALECT,
        "title": "cluster.yaml",
        "description": "Configuration of a Raft Cache cluster. All keys are optional.",
        **_mapping(KEYS, ""),
    }


def _mapping(table: dict[str, Entry], path: str) -> dict[str, Any]:
    properties: dict[str, Any] = {}
    for key, entry in table.items():
        where = f"{path}{key}"
        if isinstance(entry, dict):
            made = {"description": MEANINGS[where], **_mapping(entry, f"{where}.")}
            made["type"] = ["object", "null"]  # a section may be empty
            properties[key] = made
        else:
            properties[key] = _leaf(entry, where)
    return {"type": "object", "additionalProperties": False, "properties": properties}


def _leaf(entry: tuple[Check, tuple[str, ...]], where: str) -> dict[str, Any]:
    check, fields = entry
    assert isinstance(check, Rule), f"{where} has a rule that can say what it takes"
    made = dict(check.schema)
    words = [MEANINGS[where]]
    if "description" in made:
        words.append(f"Allowed: {made['description'].removeprefix('use ')}.")
    made["description"] = " ".join(words)
    defaults = [getattr(Spec(), field) for field in fields]
    if "" not in defaults and () not in defaults:
        made["default"] = check.write(*defaults)
    return made
