"""Invalid texts of cluster.yaml, each with its error message."""

TOP = (
    "cluster, nodes, hosts, host, base_port, restart, authentication, users, "
    "raft, storage, limits, cache, chaos, gateway"
)


REFUSALS = [
    # Keys.
    ("nod: 3", f"1:1: unknown setting `nod`; did you mean `nodes`? Allowed here: {TOP}"),
    ("zzz: 3", f"1:1: unknown setting `zzz`. Allowed here: {TOP}"),
    (
        "Base-Port: 1",
        f"1:1: unknown setting `Base-Port`; did you mean `base_port`? Allowed here: {TOP}",
    ),
    (
        "raft:\n  hartbeat: 5ms",
        (
            "2:3: unknown setting `raft.hartbeat`; did you mean `heartbeat`? "
            "Allowed in `raft`: heartbeat, election_timeout, detect_disconnects, read_lease"
        ),
    ),
    (
        "raft:\nheartbeat: 5ms",
        f"2:1: unknown setting `heartbeat`; write it below `raft:`, indented. Allowed here: {TOP}",
    ),
    (
        "raft.heartbeat: 5ms",
        (
            "1:1: unknown setting `raft.heartbeat`; write it below `raft:`, indented. "
            f"Allowed here: {TOP}"
        ),
    ),
    ("nodes: 3\nnodes: 5", "2:1: 'nodes' is here twice; first in line 1"),
    ("? [a]\n: b", "1:3: the name of a setting must be a single word"),
    # Hosts.
    ("hosts: {n1: 1}", "1:8: hosts: expected a single value"),
    (
        "hosts: ['n1.example:7400']",
        (
            "1:8: hosts: 'n1.example:7400' is not allowed; use a host name such as n1.example or "
            "an IPv4 address, without a port"
        ),
    ),
    ("hosts: [n1, n1]", "1:8: hosts: n1 is here twice; each node needs a host of its own"),
    ("hosts: [10.0.0.256]", "1:8: hosts: '10.0.0.256' is not an IPv4 address"),
    ("hosts: [0.0.0.0]", "1:8: hosts: 0.0.0.0 is not the address of a host"),
    # Shapes.
    ("- a", "1:1: expected settings, such as `nodes: 3`"),
    ("hello", "1:1: expected settings, such as `nodes: 3`"),
    (
        "storage: 5",
        (
            "1:10: storage: expected settings: durability, segment, snapshot_wal, snapshots_kept, "
            "quick_start"
        ),
    ),
    (
        "nodes: [3]",
        (
            "1:8: nodes: expected a single value, the number of nodes, such as `nodes: 3`. They "
            "are called n1, n2, n3 and so on. Hosts for `render` are listed after `hosts:`"
        ),
    ),
    # Whole numbers.
    ("nodes: 0", "1:8: nodes: 0 is not allowed; expected a whole number from 1 to 25"),
    ("nodes: 26", "1:8: nodes: 26 is not allowed; expected a whole number from 1 to 25"),
    ("nodes: 3.5", "1:8: nodes: '3.5' is not allowed; expected a whole number from 1 to 25"),
    ("nodes: 'x'", "1:8: nodes: 'x' is not allowed; expected a whole number from 1 to 25"),
    ("nodes:", "1:7: nodes: the value is missing; expected a whole number from 1 to 25"),
    (
        "nodes: no",
        "1:8: nodes: 'no' is a boolean in YAML; expected a whole number from 1 to 25",
    ),
    (
        f"nodes: {'9' * 100}",
        f"1:8: nodes: '{'9' * 37}...' is not allowed; expected a whole number from 1 to 25",
    ),
    (
        "base_port: 99999",
        (
            "1:12: base_port: 99999 is not allowed; "
            "expected a whole number from 1024 to 65235, or auto for free ports"
        ),
    ),
    (
        "base_port: 80",
        (
            "1:12: base_port: 80 is not allowed; "
            "expected a whole number from 1024 to 65235, or auto for free ports"
        ),
    ),
    # Names and words.
    (
        "cluster: no",
        "1:10: cluster: 'no' is a boolean in YAML; put it in quotes if it is a name",
    ),
    (
        "cluster: a b",
        (
            "1:10: cluster: 'a b' is not allowed; use 1 to 32 letters (a-z), digits, - and _, "
            "a letter or digit first"
        ),
    ),
    (
        "storage: {durability: fsinc}",
        (
            "1:23: storage.durability: 'fsinc' is not allowed; did you mean fsync? use fsync or "
            "os or memory"
        ),
    ),
    ("restart: always", "1:10: restart: 'always' is not allowed; use on-crash or never"),
    ("chaos: {enabled: 1}", "1:18: chaos.enabled: '1' is not allowed; use true or false"),
    # Addresses.
    (
        "host: 0.0.0.0",
        ("1:7: host: 0.0.0.0 is not a loopback address; all nodes run on this host, use 127.0.0.1"),
    ),
    ("host: example", "1:7: host: 'example' is not an IPv4 address; use 127.0.0.1"),
    # Durations and sizes.
    ("raft: {heartbeat: 50}", "1:19: raft.heartbeat: 50 of what? Write 50ms or 50s"),
    (
        "raft: {heartbeat: 5 parsecs}",
        "1:19: raft.heartbeat: 'parsecs' is not a unit of time; use ms, s, m or h",
    ),
    ("raft: {heartbeat: 0ms}", "1:19: raft.heartbeat: 0ms is not allowed; use 1ms to 1m"),
    ("raft: {heartbeat: 1.5ms}", "1:19: raft.heartbeat: 1.5ms is finer than a millisecond"),
    (
        "raft: {heartbeat: soon}",
        "1:19: raft.heartbeat: 'soon' is not a duration such as 50ms, 2s or 5m",
    ),
    (
        "raft: {election_timeout: 300ms}",
        (
            "1:26: raft.election_timeout: '300ms' is not a range; each node draws its own timeout, "
            "so write two durations such as 150ms-300ms"
        ),
    ),
    (
        "raft: {election_timeout: 300ms-200ms}",
        (
            "1:26: raft.election_timeout: 300ms-200ms is empty; "
            "the second duration must be longer, as in 150ms-300ms"
        ),
    ),
    (
        "raft: {election_timeout: 1s-1h}",
        "1:26: raft.election_timeout: 1s-1h is too long; at most 10m",
    ),
    (
        "storage: {segment: 16}",
        "1:20: storage.segment: 16 of what? Write 16B, 16KiB or 16MiB",
    ),
    ("storage: {segment: 1B}", "1:20: storage.segment: 1B is not allowed; use 64KiB to 1GiB"),
    (
        "storage: {segment: 16Mib}",
        (
            "1:20: storage.segment: 'Mib' is not a unit of size; "
            "did you mean MiB? use B, KiB, MiB, GiB or TiB"
        ),
    ),
    (
        "raft: {heartbeat: 50msec}",
        "1:19: raft.heartbeat: 'msec' is not a unit of time; did you mean ms? use ms, s, m or h",
    ),
    # Values that conflict.
    (
        "raft: {heartbeat: 100ms}",
        (
            "1:19: raft.election_timeout: begins at 150ms, but must be at least 3 heartbeats "
            "(300ms), or a late heartbeat becomes an election"
        ),
    ),
    (
        "raft: {election_timeout: 100ms-300ms}",
        (
            "1:26: raft.election_timeout: begins at 100ms, but must be at least 3 heartbeats "
            "(150ms), or a late heartbeat becomes an election"
        ),
    ),
    (
        "limits: {value: 8MiB}",
        "1:17: limits.value: 8MiB would never fit in a request (limits.request: 4MiB)",
    ),
    (
        "storage: {snapshot_wal: 1KiB}",
        "1:25: storage.snapshot_wal: 1KiB is not allowed; use 256KiB to 64GiB",
    ),
    (
        "storage: {snapshots_kept: 0}",
        "1:27: storage.snapshots_kept: 0 is not allowed; expected a whole number from 1 to 10",
    ),
    ("cache: {max_bytes: 1B}", "1:20: cache.max_bytes: 1B is not allowed; use 1MiB to 64TiB"),
    (
        "cache: {eviction: lru}",
        (
            "1:19: cache.eviction: 'lru' is not allowed; use volatile-lru or allkeys-lru or "
            "volatile-lfu or allkeys-lfu or none"
        ),
    ),
    (
        "gateway: {http: 7480}",
        "1:17: gateway.http: '7480' is not an address and port; use 127.0.0.1:7480 or auto",
    ),
    (
        "gateway: {http: '0.0.0.0:7480'}",
        (
            "1:17: gateway.http: 0.0.0.0 is not a loopback address, so it needs `gateway.tls` with "
            "`certificate` and `key`; or use 127.0.0.1:7480"
        ),
    ),
    (
        "gateway: {http: '0.0.0.0:7480', tls: {certificate: a.pem}}",
        ("1:52: gateway.tls: `key` is missing: HTTPS needs a certificate and its key"),
    ),
    (
        "gateway: {http: auto, tls: {certificate: a, key: b}, node_routes: open}",
        ("1:67: gateway.node_routes: with `gateway.tls` every request needs a token; use token"),
    ),
    (
        "authentication: true\ngateway: {node_routes: open}",
        "2:24: gateway.node_routes: with `authentication` every request needs a token; use token",
    ),
    (
        "gateway: {plaintext: true, tls: {certificate: a, key: b}}",
        "1:22: gateway.plaintext: can't be combined with `gateway.tls`; remove one of them",
    ),
    (
        "gateway: {http: auto, names: [cache.example, 'a:80']}",
        (
            "1:30: gateway.names: 'a:80' is not a host name; use names without a port, such as "
            "[cache.example, 192.0.2.7]"
        ),
    ),
    (
        "gateway: {http: '127.0.0.1:x'}",
        (
            "1:17: gateway.http: 'x' is not allowed; "
            "expected a whole number from 1024 to 65535 after the colon"
        ),
    ),
    (
        "gateway: {http: '127.0.0.1:7403'}",
        "1:17: gateway.http: 7403 is among the ports of the nodes; 7480 is not",
    ),
    (
        "gateway: {http: '127.0.0.2:7480'}",
        "1:17: gateway.http: the cluster listens on 127.0.0.1; use 127.0.0.1:7480",
    ),
    # Unsupported YAML.
    ("raft:\n\theartbeat: 3ms", "2:1: a tab; YAML is indented with spaces only"),
    ("x: &a 1\ny: *a", "1:4: an anchor (&name); write the value out where it is needed"),
    ("*a", "1:1: an alias (*name); write the value out instead"),
    ("nodes: !!python/object:os.system 3", "1:8: a tag (!name); only plain values are allowed"),
    ("nodes: 3\n---\nnodes: 4", "2:1: a second document; there can be only one"),
    ("[" * 10_000, "1:21: nested more than 20 levels deep"),
    ("{a: " * 10_000, "1:81: nested more than 20 levels deep"),
    ("nodes: \x00", "1:1: character U+0000 is not allowed here"),
    # Characters that another program has put in place of plain ones.
    (
        "nodes:\u00a03",
        "1:7: U+00A0 (no-break space) is not allowed here; type a plain space",
    ),
    (
        "nodes: 3\nraft:\n\u00a0 heartbeat: 5ms",
        "3:1: U+00A0 (no-break space) is not allowed here; type a plain space",
    ),
    (
        "nodes:\u00a03\ncluster: x",
        "1:7: U+00A0 (no-break space) is not allowed here; type a plain space",
    ),
    (
        "cluster: \u201cdemo\u201d",
        '1:10: U+201C (left double quotation mark) is not allowed here; type a plain "',
    ),
    (
        "raft: {election_timeout: 150ms\u2013300ms}",
        "1:31: U+2013 (en dash) is not allowed here; type a plain -",
    ),
    (
        "nodes: 3\u200b",
        "1:9: U+200B (zero width space) is not allowed here; delete it, though it can't be seen",
    ),
    (
        "nodes:\u00a03\n\n# a comment\ncluster: x",
        "1:7: U+00A0 (no-break space) is not allowed here; type a plain space",
    ),
    ("```yaml\nnodes: 3\n```", "1:1: ``` belongs to Markdown; delete this line"),
    (
        "nodes: 3\n<<<<<<< HEAD\nrestart: never\n=======\nrestart: on-crash\n>>>>>>> other\n",
        "2:1: a merge conflict; keep one of its versions and delete the conflict markers",
    ),
    (
        "<<<<<<< HEAD\nnodes: 3\n=======\nnodes: 5\n>>>>>>> other\n",
        "1:1: a merge conflict; keep one of its versions and delete the conflict markers",
    ),
    (
        "raft:\n  heartbeat: 5ms\n election_timeout: 1s-2s",
        "3:2: the indentation differs from the lines above",
    ),
    (
        "raft:\n  heartbeat: 5ms\n   election_timeout: 1s-2s",
        "3:4: the indentation differs from the lines above",
    ),
    ("nodes: 3\n  cluster: x", "2:3: the indentation differs from the lines above"),
    ("  nodes: 3\ncluster: x", "2:1: the indentation differs from the lines above"),
    ("nodes:3\ncluster: x", "1:7: a space is missing after `nodes:`"),
    (b"nodes: 3\n\xff", "2:1: this line is not UTF-8; save the file as UTF-8"),
    (b"#" * 1_000_001, "1:1: 1,000,001 bytes; a configuration has at most 1 MB"),
]
