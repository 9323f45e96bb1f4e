"""The first code that a Lua process runs. It imports the sandbox from the gateway's saved files.

``program`` sends this module and the files on the standard input. The module may import only the
standard library, because the installed package may belong to another release by now.
"""

import gc
import json
import runpy
import signal
import sys
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from typing import TypeAlias

SavedFiles: TypeAlias = dict[str, tuple[float, str]]
"""The modification time and the content of each file, by its path. Content is Latin-1."""


class _Loader(SourceFileLoader):
    """Loads a saved module. Python uses cached bytecode only if it matches the saved source."""

    def __init__(self, name: str, path: str, files: SavedFiles) -> None:
        super().__init__(name, path)
        self._files = files

    def get_data(self, path: str) -> bytes:
        if path.endswith(".pyc"):
            return super().get_data(path)
        _, content = self._files[path]
        return content.encode("latin-1")

    def path_stats(self, path: str) -> dict[str, float]:
        modified, content = self._files[path]
        return {"mtime": modified, "size": len(content)}

    def set_data(self, *_arguments: object, **_options: object) -> None:
        """Write no bytecode, because the folder may belong to another release."""


class _Finder:
    """Finds modules among the saved files, which were read from the folder ``root``."""

    def __init__(self, root: str, files: SavedFiles) -> None:
        self._root = root
        self._files = files

    def find_spec(self, name: str, _path: object, _target: object = None) -> ModuleSpec | None:
        stem = "/".join([self._root.rstrip("/"), *name.split(".")])
        for path in (f"{stem}/__init__.py", f"{stem}.py"):
            if path in self._files:
                return spec_from_file_location(name, path, loader=_Loader(name, path, self._files))
        return None


def main() -> None:
    """Read the saved files, and run the module that the last argument names."""
    # A service manager may signal all processes, but the gateway runs scripts during its drain.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        root, files = json.loads(sys.stdin.buffer.readline())
    except (ValueError, ConnectionError):  # The gateway has ended.
        return
    gc.disable()  # The sandbox enables it after its imports.
    sys.meta_path.insert(0, _Finder(root, files))
    runpy.run_module(sys.argv[-1], run_name="__main__")


if __name__ == "__main__":
    main()
