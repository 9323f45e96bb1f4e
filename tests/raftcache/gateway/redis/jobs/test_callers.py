"""The state of a worker changes only through its named transitions."""

import ast
from pathlib import Path

from raftcache.gateway.redis.jobs import callers


def test_no_other_module_assigns_a_field_of_a_workers_state():
    owner = Path(callers.__file__)
    fields = vars(callers.WorkerState()).keys() | {"worker"}
    assigning = {
        path
        for path in owner.parents[1].rglob("*.py")
        if ".worker" in (source := path.read_text(encoding="utf-8"))
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if node.attr in fields
    }
    assert assigning == {owner}
