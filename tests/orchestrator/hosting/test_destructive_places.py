"""The list of destructive places has each call that deletes, moves, overwrites or kills."""

import ast
from collections import Counter

import pytest

from tests.orchestrator.hosting.destructive_places import PLACES
from tests.support.paths import ROOT

_NAMES = {
    *("unlink", "rmtree", "rmdir", "removedirs", "rename", "renames", "truncate", "ftruncate"),
    *("copy2", "copyfile", "copytree", "write_text", "write_bytes"),
    *("replace_file", "replace_if_changed", "delete_all", "delete_folder", "delete_data"),
    *("move_data", "move_file", "wipe_data", "end_run", "delete_run_files"),
    *("kill", "killpg", "terminate", "send_signal", "pidfd_send_signal"),
    *("stop_program", "kill_program", "kill_leftovers"),
}
_QUALIFIED = ("os.remove", "os.replace", "shutil.move", "shutil.copy", "files.remove")
_WITHOUT_FILES = ("orchestrator/verification/simulation", "orchestrator/verification/demo/lessons")


def is_destructive(call, source):
    if not isinstance(call.func, ast.Name | ast.Attribute):
        return False
    text = ast.unparse(call.func)
    name = text.rpartition(".")[2]
    if text.lower().endswith((*_QUALIFIED, "files.create", ".shut_down")):
        return True
    if name == "replace":  # That of a path, not of a string or a struct.
        return (
            "pathlib" in source
            and "struct" not in text
            and "." in text
            and len(call.args) == 1
            and not call.keywords
        )
    if name == "send":
        return ast.unparse(call).endswith(("SIGKILL)", "SIGTERM)"))
    return name in _NAMES


def destructive_calls():
    """Return the number of such calls in each module."""
    found = Counter()
    for file in (*ROOT.glob("orchestrator/**/*.py"), *ROOT.glob("raftcache/**/*.py")):
        module = str(file.relative_to(ROOT).with_suffix(""))
        if not module.startswith(_WITHOUT_FILES):
            source = file.read_text()
            calls = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)]
            found[module] = sum(is_destructive(call, source) for call in calls)
    return dict(+found)


@pytest.mark.completeness
def test_every_destructive_call_is_listed():
    listed = {module: calls for place in PLACES for module, calls in place.calls.items()}

    assert destructive_calls() == listed, "protect the call, and add it to destructive_places.py"
