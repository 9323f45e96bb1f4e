"""`init`: writes a cluster.yaml with comments."""

from pathlib import Path

from ...errors import EXIT_OK, BadConfiguration
from ...hosting.config import FILE_NAME
from ...hosting.config.example import example
from ..command import Call, argument, command


@command(argument("--force", action="store_true", help="replace an existing file"))
def run_init(call: Call) -> int:
    """Write a cluster.yaml with comments to the current folder.

    Examples:
        bin/cluster init && bin/cluster up
    """
    path = write_cluster_file(Path.cwd(), force=call.options.force)
    call.console.say(f"wrote {path}")
    call.console.document(file=str(path))
    return EXIT_OK


def write_cluster_file(folder: Path, *, force: bool = False) -> Path:
    """Write the file and return its path.

    Raises:
        BadConfiguration: there is one, or the folder is not writable.
    """
    path = folder / FILE_NAME
    text = example()
    try:
        with path.open("w" if force else "x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise BadConfiguration(f"{path} exists", hint="--force replaces it") from None
    except OSError as error:
        raise BadConfiguration(f"{path}: {error.strerror}") from error
    return path
