"""The commands that are run in each state of a cluster. answers.json has their results.

The answers of a release lack the commands that were added later. So a new command must not change
what those after it answer.
"""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.shell import run_here

FILES = {
    "cluster.yaml": """\
cluster: tour
base_port: auto
gateway: {http: auto}
chaos: {enabled: true}
""",
    "bad.yaml": "nodes: 3\nnod: 1\n",
    "empty.yaml": "",
    "every-key.yaml": """\
cluster: every-key
nodes: 5
host: 127.0.0.1
base_port: 7000
gateway: {http: "127.0.0.1:7080", node_routes: open}
raft: {heartbeat: 60ms, election_timeout: 200ms-400ms, detect_disconnects: false}
storage: {durability: os, segment: 1MiB, snapshot_wal: 8MiB, snapshots_kept: 3}
cache: {max_bytes: 100MB, eviction: allkeys-lru}
limits: {value: 2MiB, request: 5MiB, clients: 100}
chaos: {enabled: false}
restart: never
""",
    "more-keys.yaml": """\
gateway: {redis: "127.0.0.1:6379"}
raft: {read_lease: never}
cache: {max_bytes: 1TiB, eviction: allkeys-lfu}
limits: {history: 9MiB}
""",
    "history.jsonl": """\
{"schema": 1, "kind": "history"}
{"client": "a", "op": "set", "args": {"value": "v"}, "key": "k", "outcome": "ok", "call_ns": 1,\
 "return_ns": 2}
""",
    "scenario.yaml": """\
duration: 1s
load: {clients: 2, rate: 50/s}
steps: [{at: 300ms, kill: leader}, {at: 500ms, start: down}]
""",
}

SITUATIONS = {
    "never started": """
status; wait; ps; down; snapshot save file; snapshot restore missing
add; remove n1; replace n1; scale 5; transfer
set a b; get a; incr a; delete a; keys; lock a -- true; watch
kill n1; stop n1; pause n1; resume; start; restart
partition 'n1|n2'; isolate n1; link n1 n2 --drop 1; heal; faults
logs; events; env; up --dry-run
check; check missing.yaml; check bad.yaml; check history.jsonl; schema
check empty.yaml; check every-key.yaml
chaos list; chaos run storm --seed 1 --dry-run; chaos run nothing; simulate --seed 1
frobnicate; up --nodes 0; run; lock a; run -- no-such-command; run -- ./cluster.yaml
--file missing.yaml up; --file bad.yaml up
ttl a; expire a 1h; init; node; gateway
render compose; render kubernetes; render systemd; render systemd --hosts a,b,c --output files
credentials create keys --nodes n1; credentials create keys --nodes n1
credentials add keys web; credentials add keys n2 --node
credentials replace keys web; credentials replace keys web --next
credentials list keys; credentials list missing
credentials revoke keys web; credentials revoke keys nobody
credentials create new --nodes n1; credentials add new web; credentials replace new web
credentials list new; credentials revoke new web; credentials revoke new web
append a b; copy a b; export file; import missing; snapshot inspect bad.yaml; check more-keys.yaml
chaos show storm; demo --list; demo figure-8; demo --break election-restriction
""",
    "up": """
up; up; status; wait; ps; env; up --dry-run; up --nodes 5
set greeting hello; set greeting hello; set new a --if-rev 0 --ttl 1h
set greeting a --if-rev 99; set missing a --if-rev 99
get greeting; get new; get missing; get greeting --local
incr hits; incr greeting; delete new; delete missing
keys; keys --values; keys --count
watch greeting --from-rev 1 -n 1 --prev; watch new --from-rev 1 -n 2
set token a --if-absent; set token b --if-absent; ttl token; ttl missing
expire token 1h; ttl token; expire token never; expire missing 1h
append text a; set text b --keep-ttl; copy text other; copy text other --if-absent
copy other moved --move; copy missing other; export text.csv --prefix text; export text.csv
export text.csv --force --format jsonl; import text.csv --dry-run; import text.csv; import bad.yaml
lock job -- true; lock job -- false; lock job -- no-such-command
snapshot save kept; snapshot save kept; snapshot save kept --force --from n1; snapshot restore kept
snapshot inspect kept; snapshot save backups --keep 1
logs -n 1; logs supervisord gateway -n 1
disk n1 --delay 1ms; disk n9 --full
heal; link n1 n2 --drop 0.1; faults; status; heal n1; link n9 n2 --drop 0.1
partition 'leader|followers'; heal; isolate one-follower --in --for 1ms; wait
transfer; transfer leader; wait
kill leader; status; start; kill leader --no-wait; start; start
stop leader; start; pause one-follower; status; resume; resume
kill one-follower --for 1ms; kill n9
scale 3; add; remove n4; replace n3; add --name n1; remove all; wait
""",
    "degraded": """
kill n2; status; ps; wait --for leader; wait --for caught-up; wait --timeout 200ms
set a b; get a; replace n1; remove n1
""",
    "without a quorum": """
start; kill n1 n3 --no-wait; status; ps; wait --timeout 200ms; env
set a b; get a; get a --local; incr a; delete a; keys; lock a --wait 1s -- true
kill leader; kill majority; transfer; snapshot save other
add; remove n1; replace n1; scale 5; faults; heal --no-wait; events --for 1ms
""",
    "down": """
start; down; status; ps; wait --timeout 200ms; env; up --dry-run; logs -n 1
set a b; get a; incr a; delete a; keys; lock a -- true; watch
kill n1; stop n1; pause n1; resume; start; restart
add; remove n1; replace n1; scale 5; transfer; snapshot save other
partition 'n1|n2'; isolate n1; link n1 n2 --drop 1; heal; faults; events
append a b; copy a b; export file; import text.csv; snapshot save offline --offline
down; down --wipe; status
""",
    "on their own": """
run -- false; bench --seconds 1 --clients 2; chaos run scenario.yaml; demo
""",
}
READ_ONLY = {"status", "wait", "ps"}
"""Commands that change nothing, and may be asked again until all nodes have answered in time."""


class Answer(NamedTuple):
    """What a command answered."""

    exit_code: int
    documents: list[Any]

    @property
    def error(self) -> str | None:
        """The code of the error that it ended with, if it did."""
        return self.documents[-1].get("error") if self.documents else None


def commands_of(situation: str) -> Iterator[str]:
    """Yield the commands of a situation."""
    for line in SITUATIONS[situation].splitlines():
        yield from (command.strip() for command in line.split(";") if command.strip())


def ask(command: str) -> Answer:
    """Run a command in this process, with ``--json``."""
    code, out, _ = run_here("--json", *shlex.split(command))
    return Answer(code, [json.loads(line) for line in out.splitlines()])


def succeed(*commands: str) -> None:
    """Run commands in this process, and check that each ends with 0."""
    for command in commands:
        answer = ask(command)
        assert answer.exit_code == 0, (command, answer)


def endpoints_here() -> list[str]:
    """Return the endpoints of the cluster in the current folder."""
    return ask("env").documents[0]["environment"]["RAFTCACHE_ENDPOINTS"].split(",")


def write_files(folder: Path) -> None:
    """Write what the commands read."""
    for name, text in FILES.items():
        (folder / name).write_text(text)
