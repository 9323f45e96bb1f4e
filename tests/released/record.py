"""Record what a release promises: ``python -m tests.released.record VERSION``.

Run it on the final source of the release, as "Make a release" in docs/CONTRIBUTING.md describes.
"""

import contextlib
import json
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from raftcache.store.model.commands import COMMAND_VERSION
from tests.support.redis_gateway import RedisGateway, single_node

from .command_format import FORMAT_FILE, describe_format
from .commands import describe_commands
from .logs import FILE_NAME, record_logs
from .metrics import describe_metrics
from .pickles import record_pickles
from .python_names import describe_public_names
from .redis_replies import record_replies
from .releases import HERE
from .shapes import Shape, is_shared, merged, shape_of
from .situations import READ_ONLY, SITUATIONS, Answer, ask, commands_of, write_files
from .stored_data import record_data

SETTLE_SECONDS = 1.0
"""Several election timeouts."""


def settled_answer(command: str) -> Answer:
    """Ask a command. If it only reads, repeat it until the shape of its answer stays the same.

    A test asks such a command until it matches, so a passing state must not be recorded. For
    example, a node without a quorum is still a follower until its election timeout.
    """
    answer = ask(command)
    while command.split(maxsplit=1)[0] in READ_ONLY:
        time.sleep(SETTLE_SECONDS)
        earlier, answer = answer, ask(command)
        if shape_of(answer.documents) == shape_of(earlier.documents):
            break
    return answer


def record_answers() -> dict[str, Any]:
    """Ask all commands in all situations; return exit codes, and errors or shapes."""
    found: dict[str, list[str]] = {}
    shared: list[Shape] = []
    for situation in SITUATIONS:
        found[situation] = []
        for command in commands_of(situation):
            answer = settled_answer(command)
            print(situation, command, answer, flush=True)  # noqa: T201 - it takes two minutes
            shape = shape_of(answer.documents)
            shared.append({path: kinds for path, kinds in shape.items() if is_shared(path)})
            own = {path: kinds for path, kinds in shape.items() if not is_shared(path)}
            found[situation].append([command, answer.exit_code, answer.error or own])
    return {"shared": merged(shared), **found}


def write_answers(found: dict[str, Any], path: Path) -> None:
    """Write them with a line for each command."""
    with path.open("w") as file:
        for number, (name, answers) in enumerate(found.items()):
            file.write(f"{',' if number else '{'}\n{json.dumps(name)}: ")
            lines = ",\n ".join(map(json.dumps, answers))
            file.write(f"[\n {lines}\n]" if isinstance(answers, list) else json.dumps(answers))
        file.write("\n}\n")


def write_names(path: Path) -> None:
    """Write the public Python names, the options of the commands, and the metrics."""
    names = {
        "python": describe_public_names(),
        "commands": describe_commands(),
        "metrics": describe_metrics(),
    }
    path.write_text(json.dumps(names, indent=1) + "\n")


def write_redis_replies(path: Path) -> None:
    """Write the replies of the Redis gateway, with a line for each command."""
    with (
        tempfile.TemporaryDirectory() as folder,
        single_node(Path(folder)) as endpoints,
        RedisGateway(endpoints) as gateway,
    ):
        lines = ",\n".join(map(json.dumps, record_replies(gateway)))
    path.write_text(f"[\n{lines}\n]\n")


if __name__ == "__main__":
    target = HERE / sys.argv[1]
    target.mkdir(exist_ok=True)
    write_redis_replies(target / "redis.json")
    record_data(target)
    record_logs(target / FILE_NAME)
    (target / FORMAT_FILE).write_text(json.dumps(describe_format(COMMAND_VERSION), indent=1) + "\n")
    record_pickles(target / "pickles.json")
    write_names(target / "names.json")
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        write_files(Path(folder))
        try:
            write_answers(record_answers(), target / "answers.json")
        finally:
            ask("down")
