"""A copy of the launchers, with small packages in place of the real dependencies."""

import os
import shutil
import subprocess
import sys
import textwrap
import venv
import zipfile
from pathlib import Path

from tests.support.paths import ROOT

BASE_PYTHON = getattr(sys, "_base_executable", sys.executable)
TOOLS = ("sh", "uname", "readlink", "cat")

FAKE_PIP = """
import pathlib, sys
print("pip 24.0")
if "install" in sys.argv:
    [packages] = pathlib.Path(sys.argv[2]).parents[1].glob("lib/*/site-packages")
    (packages / "tiny.py").touch()
"""
"""Takes the place of pip, which needs seconds, in tests that are not about installing."""


class Machine:
    """A copy of the launchers with one small dependency, and its own PATH."""

    def __init__(self, folder: Path) -> None:
        self.project = folder / "project"
        self.path = folder / "path"
        self.wheels = folder / "wheels"
        for made in (self.project / "orchestrator" / "cli", self.path, self.wheels):
            made.mkdir(parents=True)
        shutil.copytree(ROOT / "bin", self.project / "bin", ignore=shutil.ignore_patterns("__*"))
        (self.project / "bin" / "constraints.txt").write_text("tiny==1.0\n")
        (self.project / "pyproject.toml").write_text(
            textwrap.dedent("""
                [project]
                dependencies = ["tiny>=1"]
                [project.optional-dependencies]
                cluster = []
                [dependency-groups]
                dev = []
            """)
        )
        (self.project / "orchestrator" / "__init__.py").touch()
        (self.project / "orchestrator" / "cli" / "__init__.py").touch()
        self.write_program()
        make_wheel(self.wheels)
        for tool in TOOLS:
            found = shutil.which(tool)
            (self.path / tool).symlink_to(found)

    def write_program(
        self, text: str = "import sys, tiny\nprint('started', *sys.argv[1:])\n"
    ) -> None:
        (self.project / "orchestrator" / "cli" / "__main__.py").write_text(text)

    def require_lupa_without_a_wheel(self) -> None:
        declared = self.project / "pyproject.toml"
        declared.write_text(declared.read_text().replace("cluster = []", 'cluster = ["lupa>=2"]'))
        (self.project / "bin" / "constraints.txt").write_text("lupa==2.8\ntiny==1.0\n")
        (self.wheels / "lupa-2.8.tar.gz").write_text("an attempt to build this fails")

    def use_real_pip(self) -> None:
        self.add_python(script=f'exec "{BASE_PYTHON}" "$@"')

    def add_python(self, name: str = "python3", script: str | None = None) -> None:
        """Put a Python with FAKE_PIP on the PATH, or a script in its place."""
        if script is None:
            home = self.path.with_name("python")
            venv.create(home, symlinks=True)
            (next(home.glob("lib/*/site-packages")) / "pip.py").write_text(FAKE_PIP)
            script = f'exec "{home}/bin/python" "$@"'
        (self.path / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.path / name).chmod(0o755)

    def environment(self, **more: str) -> dict[str, str]:
        """Return an environment in which pip sees our wheels and nothing else."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
        kept.pop("RAFTCACHE_PYTHON", None)
        return {
            **kept,
            "PATH": str(self.path),
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": str(self.wheels),
            **more,
        }

    def start(self, *arguments, command=(), cwd=None, **more) -> "subprocess.Popen[str]":
        """Start `bin/cluster`, or ``command``; ``more`` are environment variables."""
        return subprocess.Popen(
            [*(command or [self.project / "bin" / "cluster"]), *arguments],
            cwd=cwd,
            env=self.environment(**more),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str, **more: str) -> tuple[int, str, str]:
        """Run `bin/cluster`; return its exit code and output."""
        process = self.start(*arguments, **more)
        out, err = process.communicate(timeout=120)
        return process.returncode, out, err


def make_wheel(folder: Path, name: str = "tiny", version: str = "1.0") -> Path:
    """Make a package that pip can install without any network. Its script prints its version."""
    path = folder / f"{name}-{version}-py3-none-any.whl"
    metadata = {
        "METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        "WHEEL": "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "entry_points.txt": f"[console_scripts]\n{name} = {name}:main\n",
        "RECORD": f"{name}.py,,\n",
    }
    metadata["RECORD"] += "".join(f"{name}-{version}.dist-info/{file},,\n" for file in metadata)
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr(f"{name}.py", f"def main(): print({version!r})\n")
        for file, text in metadata.items():
            wheel.writestr(f"{name}-{version}.dist-info/{file}", text)
    return path
