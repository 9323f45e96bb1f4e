"""A stand-in for ``bin/cluster``, which the routes for nodes and commands run."""

import json
import sys
from pathlib import Path

from raftcache.gateway.settings import NodeRoutes

TOKEN = "00c0ffee"  # noqa: S105 - of tests
BEARER = {"Authorization": f"Bearer {TOKEN}"}
COMMAND = """
import json, sys
arguments = sys.argv[1:]
with open({log!r}, "a") as file:
    file.write(json.dumps(arguments) + "\\n")
name = arguments[arguments.index("--name") + 1] if "add" in arguments else arguments[-1]
refusals = {{
    "n1": ("usage", 64), "n9": ("no_such_node", 64), "n69": ("no_quorum", 69),
    "n75": ("try_again", 75), "n78": ("bad_configuration", 78), "n70": ("defect", 70),
    "nonsense": ("", 3), "dup": ("check_failed", 1), "maybe": ("unknown", 2),
    "late": ("try_again", 75),
}}
places = {{"n1": "tcp://127.0.0.1:7401", "n2": "tcp://127.0.0.1:7402"}}
if name in refusals:
    error, code = refusals[name]
    words = "no node is called n9" if name == "n9" else f"refused: {{name}}"
    if error:
        more = {{"unfinished": True}} if name == "late" else {{}}
        print(json.dumps({{"ok": False, "error": error, "message": words, **more}}))
    sys.exit(code)
names = ["n1", *([name] if "add" in arguments else [])]
nodes = [{{"name": one, "client": places.get(one, "tcp://127.0.0.1:1"), "pid": 1}} for one in names]
print(json.dumps({{"ok": True, "leader": "n1", "nodes": nodes, "term": 3}}))
"""


def routes(folder: Path, access: str = "token") -> NodeRoutes:
    """Return node routes with a command that records its arguments."""
    token = folder / "http-token"
    token.write_text(f"{TOKEN}\n")
    script = folder / "command.py"
    script.write_text(COMMAND.format(log=str(folder / "asked")))
    return NodeRoutes(access, str(token), [sys.executable, "-IS", str(script)])


def command_calls(folder: Path) -> list[list[str]]:
    """Return the arguments of each call of the command."""
    log = folder / "asked"
    return [json.loads(line) for line in log.read_text().splitlines()] if log.exists() else []
