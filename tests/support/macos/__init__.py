"""A Python that imitates macOS on Linux. It finds missing calls, but its kernel is still Linux."""

import shutil
import sys
import sysconfig
import venv
from pathlib import Path


def make_macos_python(folder: Path) -> Path:
    """Create an environment with our packages; return the folder of `python` and `raftcache`.

    Every process of that Python loads the imitation, whatever its environment variables are.
    """
    venv.create(folder, symlinks=True)
    [packages] = folder.glob("lib/python*/site-packages")
    shutil.copy(Path(__file__).with_name("imitation.py"), packages / "macos_imitation.py")
    (packages / "macos.pth").write_text(
        f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n"
        "import macos_imitation; macos_imitation.install()\n"
    )
    programs = folder / "bin"
    command = programs / "raftcache"
    command.write_text(f'#!/bin/sh\nexec "{programs}/python" -P -m orchestrator.cli "$@"\n')
    command.chmod(0o755)
    for name in ("ruff", "mypy", "lint-imports"):  # Their results are the same on every system.
        (programs / name).unlink(missing_ok=True)
        (programs / name).symlink_to(Path(sys.executable).with_name(name))
    return programs


def running_imitation() -> Path | None:
    """Return the folder of the imitation's programs if this process runs in it."""
    return Path(sys.executable).parent if "macos_imitation" in sys.modules else None
