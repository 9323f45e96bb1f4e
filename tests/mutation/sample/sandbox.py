"""Runs tests where a mutant can't delete the user's files or end the user's processes.

Bubblewrap gives each run its own processes, network and temporary files. It sees only the
system's programs, Python, and a copy of the checkout in the checkout's place, all read-only.
"""

import shutil
import subprocess
import sys

from tests.support.paths import ROOT

SYSTEM_FOLDERS = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc", "/sys"]
HOME = "/scratch"
ISOLATION = f"""
    --unshare-all --die-with-parent --new-session --uid 1000 --gid 1000 --cap-drop ALL
    --dev /dev --proc /proc --tmpfs /tmp --tmpfs {HOME}
"""
ENVIRONMENT = {
    "PATH": "/usr/bin:/bin",
    "LANG": "C.UTF-8",
    "HOME": HOME,
    "HYPOTHESIS_STORAGE_DIRECTORY": f"{HOME}/hypothesis",
    "RAFTCACHE_TEST_EFFORT": "quick",
}
PYTEST = ["-m", "pytest", "-xq", "--tb=line", "-p", "no:cacheprovider", "-p", "no:xdist"]


class Sandbox:
    def __init__(self, folder):
        self.copy = folder / "checkout"
        self._mutant = folder / "mutant.py"
        shutil.copytree(ROOT, self.copy, ignore=shutil.ignore_patterns(".*"))
        (self.copy / ".venv").mkdir()

    def compile(self, tests):
        """Store the bytecode, which later runs can't write."""
        self.python([*PYTEST, "--collect-only", *tests], ["--bind", self.copy, ROOT])

    def test(self, tests, source, code, timeout=None):
        """Run the tests with ``code`` in the file ``source``."""
        self._mutant.write_text(code)
        mounts = ["--ro-bind", self.copy, ROOT, "--ro-bind", self._mutant, ROOT / source]
        return self.python([*PYTEST, *tests], mounts, timeout)

    def python(self, arguments, mounts, timeout=None):
        command = ["bwrap", *ISOLATION.split(), *mounts]
        for folder in [*SYSTEM_FOLDERS, sys.base_prefix, sys.prefix]:
            command += ["--ro-bind-try", folder, folder]
        command += ["--chdir", ROOT, sys.executable, *arguments]
        return subprocess.run(
            command, env=ENVIRONMENT, capture_output=True, text=True, timeout=timeout, check=False
        )
