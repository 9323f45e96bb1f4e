"""Runs command lines for Docker, as the manual and the hints show them, with ``Container``."""

import argparse
import compileall
import os
import secrets
import shlex
from contextlib import ExitStack
from subprocess import PIPE

from tests.support.container import Container

PASSWORD = secrets.token_hex(16)


class Docker(ExitStack):
    """An engine with one volume, and one detached container at a time."""

    def __init__(self, folder, programs):
        super().__init__()
        compileall.compile_dir(programs.parent / "lib", quiet=2)  # As pip does.
        programs.parent.chmod(0o755)
        self._folder = folder
        self._programs = programs
        self.volume = Container.create_volume(folder)

    def type(self, line):
        """Run a line, which must succeed; return its output unless it is redirected."""
        program, verb, *words = shlex.split(line.replace("\\\n", " "), comments=True)
        assert program == "docker"
        return {"run": self._run, "exec": self._exec, "restart": self._restart}[verb](words)

    def stop(self):
        """Stop the detached container, unless it has ended; return its exit code."""
        if self.container.is_running():
            self.container.first_process.terminate()
        return self.container.wait()

    def _restart(self, _words):
        self.stop()
        self._run(self._detached)

    def _run(self, words):
        valued = "--name --env --publish --volume --volumes-from --workdir --user --entrypoint"
        valued += " --stop-timeout"
        options = _parse(words, "--detach --rm -i --read-only", valued)
        container = Container(
            self._folder,
            self._programs,
            options.command,
            {options.env: PASSWORD} if options.env else {},
            user=options.user,
            workdir=options.workdir or "/",
            entrypoint=options.entrypoint,
            read_only=["/"] * options.read_only + ["/data"] * options.volume.endswith(":ro"),
        )
        self.enter_context(container)
        if options.detach:
            self.container, self._detached = container, words
        else:
            assert container.wait() == 0, container.logs()
        return container.logs()

    def _exec(self, words):
        options = _parse(words, "-i -t", "")
        command = options.command
        with ExitStack() as files:
            sent, output = b"", PIPE
            match command:
                case [*command, "<", name]:
                    sent = (self._folder / name).read_bytes() if options.i else b""
                case [*command, ">", name]:
                    output = files.enter_context((self._folder / name).open("wb"))
            done = self.container.execute(*command, input=sent, stdout=output, text=False)
        assert done.returncode == 0, (done, self.container.logs())
        return os.fsdecode(done.stdout or b"")


def _parse(words, switches, valued):
    parser = argparse.ArgumentParser(allow_abbrev=False)
    for name in switches.split():
        parser.add_argument(name, action="store_true")
    for name in valued.split():
        parser.add_argument(name, default="")
    parser.add_argument("image_or_container")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    return parser.parse_args(words)


def apply_fs_group(volume, group):
    """Change a volume as the kubelet does at every mount."""
    for path in (volume, *volume.rglob("*")):
        os.lchown(path, -1, group)
        if not path.is_symlink():
            path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))
