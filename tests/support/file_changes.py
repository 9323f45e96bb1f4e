"""Changes of files that are hard to notice, and owners of files without being root."""

import os


def run_as(monkeypatch, *, user, owner):
    """Report ``user`` as the user of this process, and ``owner`` as the owner of every file."""

    def owned(stat):
        def changed(*arguments, **named):
            kind, (fields, more) = stat(*arguments, **named).__reduce__()
            return kind((*fields[:4], owner, *fields[5:]), more)

        return changed

    for name in ("getuid", "geteuid"):
        monkeypatch.setattr(os, name, lambda: user)
    for name in ("stat", "fstat"):
        monkeypatch.setattr(os, name, owned(getattr(os, name)))


def write(path, text):
    """Change the content of a file, but neither its inode nor its modification time."""
    before = path.stat()
    path.write_text(text)
    _touch(path, before)


def _touch(path, before):
    """Restore the modification time, until the coarse clock of the file system has advanced."""
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    while path.stat().st_ctime_ns == before.st_ctime_ns:
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def chmod(path, mode):
    """Change only the mode of a file."""
    before = path.stat()
    path.chmod(mode)
    _touch(path, before)
