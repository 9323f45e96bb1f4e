"""Advice for the main command of a container, whose user has Docker's commands but no shell."""

import os
from pathlib import Path

from raftcache.common.text.program import PROGRAM_NAME

from ..display import shell_word
from ..errors import OrchestratorError, UnusablePath
from ..hosting.config import STATE_NAME
from ..hosting.config.spec import PASSWORD_VARIABLE
from ..hosting.folder.paths import working_folder
from . import first_process

_RUN = "docker run --rm -i --volumes-from CONTAINER"
_NAMED_VOLUME = "docker run --volume NAME:/data ...   uses a new, named volume instead"


def adapt_hint(error: OrchestratorError, *, plaintext: bool) -> None:
    """Change the advice of an error that ends a container.

    With `docker run --init`, another program is process 1. Then only ``--plaintext`` suggests a
    container, so the advice for a host is kept.
    """
    is_certain = first_process.container_ends_with_command
    if not (is_certain or plaintext):
        return
    if isinstance(error, UnusablePath):
        kept = [] if is_certain else error.hint.splitlines()
        error.hint = "\n".join([*kept, *_volume_cures(error.path.absolute())])
    elif f"{PROGRAM_NAME} " in error.hint and (folder := working_folder()):
        error.hint += (
            "\nto run such a command while the container is stopped:\n"
            f"{_RUN} --user {os.getuid()}:{os.getgid()} --workdir {shell_word(folder)} "
            f"--env {PASSWORD_VARIABLE} --entrypoint sh IMAGE -c 'COMMAND'"
        )


def _volume_cures(path: Path) -> list[str]:
    """Return the ways to get a usable volume at this path."""
    # Unlike the method of Path, this function also accepts a path that is out of reach.
    path = next(filter(os.path.exists, (path, *path.parents)))
    if path == path.parent:
        return ["docker run --workdir /data ...   uses the volume"]
    if os.statvfs(path).f_flag & os.ST_RDONLY:
        return [f"mount a writable volume at {path}: without `:ro` or `readOnly`"]
    found = path.stat()
    whole = shell_word(next((each for each in path.parents if each.name == STATE_NAME), path))
    as_root = f"{_RUN} --user 0 --entrypoint"
    if found.st_uid == os.getuid():
        return [
            f"{as_root} chmod IMAGE -R u+rwX,go= {whole}   corrects the permissions",
            "with SELinux, add `:Z` to --volume",
            _NAMED_VOLUME,
        ]
    user = f"{os.getuid()}:{os.getgid()}"
    as_owner = f"docker run --user {found.st_uid}:{found.st_gid} ...   runs as the owner of {path}"
    return [
        *([as_owner] if found.st_uid else []),
        f"{as_root} chown IMAGE -R {user} {whole}   gives it to the container's user",
        _NAMED_VOLUME,
        "in Kubernetes, set fsGroup, and keep the same runAsUser",
    ]
