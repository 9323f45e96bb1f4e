"""Lists the targets for which files can be generated, and writes the files."""

from collections.abc import Callable
from pathlib import Path

from ...errors import BadConfiguration
from ..config.spec import Spec
from .compose import render_compose
from .kubernetes import render_kubernetes
from .systemd import render_systemd

TARGETS: dict[str, Callable[[Spec], dict[str, str]]] = {
    "systemd": render_systemd,
    "kubernetes": render_kubernetes,
    "compose": render_compose,
}
"""The function for each target. It returns the content of each file by its name."""


def write_files(folder: Path, files: dict[str, str], *, force: bool) -> list[Path]:
    """Write files into a folder, which is created, and return their paths.

    Raises:
        BadConfiguration: one of them exists with another content, so nothing was written.
    """
    paths = {folder / name: text for name, text in files.items()}
    try:
        for path, text in paths.items():
            if not force and path.exists() and path.read_bytes() != text.encode():
                raise BadConfiguration(
                    f"{path} exists with another content; nothing was written",
                    hint="--force replaces it",
                )
        folder.mkdir(parents=True, exist_ok=True)
        for path, text in paths.items():
            path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise BadConfiguration(f"{error.filename or folder}: {error.strerror}") from error
    return [*paths]
