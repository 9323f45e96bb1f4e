"""The file with the tokens: its format, its permissions, and every way to change it."""

import os
import subprocess
import sys

import pytest

from raftcache.gateway.access.roles import Role
from raftcache.gateway.access.token_file import TokenFile, create_tokens
from raftcache.gateway.settings import SettingsError
from tests.support.file_changes import chmod, run_as, write

ONE, OTHER = b"1" * 16, b"2" * 16


@pytest.fixture
def path(tmp_path):
    made = tmp_path / "tokens"
    made.write_bytes(b"read %b\n" % ONE)
    made.chmod(0o600)
    return made


def test_a_new_file_is_private_and_has_another_token_for_each_role(tmp_path):
    path, umask = tmp_path / "tokens", os.umask(0)
    try:
        assert create_tokens(path) is True
    finally:
        os.umask(umask)
    text = path.read_bytes()

    tokens = dict(line.split() for line in text.splitlines())
    roles = {name: TokenFile(str(path)).role_of(token) for name, token in tokens.items()}
    assert roles == {b"read": Role.READ, b"write": Role.WRITE, b"admin": Role.ADMIN}
    assert {len(token) for token in tokens.values()} == {32}
    assert (path.stat().st_mode & 0o777, list(tmp_path.iterdir())) == (0o600, [path])
    assert (create_tokens(path), path.read_bytes()) == (False, text)


def test_a_file_that_cannot_be_created_is_named(tmp_path):
    with pytest.raises(SettingsError, match="missing/tokens: cannot be created"):
        create_tokens(tmp_path / "missing" / "tokens")


@pytest.mark.parametrize(
    ("text", "role"),
    [
        (b"write ONE", Role.WRITE),
        (b"\n  \n# admin ONE\n#admin ONE\r\n\tread\tONE \r\n", Role.READ),
        (b"read OTHER\nread ONE\n", Role.READ),
        (b"admin OTHER\nread ONE\nwrite OTHER\n", Role.READ),
        (b"admin ONE\nread ONE\n", Role.ADMIN),
        (b"read ONE\nadmin ONE\n", Role.ADMIN),
        (b"admin ONE1\nadmin 2ONE\n", Role.NONE),
    ],
)
def test_a_token_has_the_highest_role_of_its_lines(path, text, role):
    path.write_bytes(text.replace(b"ONE", ONE).replace(b"OTHER", OTHER))
    tokens = TokenFile(str(path))

    assert tokens.role_of(ONE) is role
    assert {tokens.role_of(one) for one in (b"", ONE[:-1], ONE + b"0")} == {Role.NONE}


@pytest.mark.parametrize(
    "line",
    [b"read", b"read " + OTHER[:-1], b"read %b more" % OTHER, b"none " + OTHER, b"\xff " + OTHER],
)
def test_a_malformed_line_is_named_without_its_token(path, line):
    path.write_bytes(b"admin %b\n%b\n" % (ONE, line))

    with pytest.raises(SettingsError, match="tokens:2: expected") as caught:
        TokenFile(str(path)).role_of(ONE)

    assert OTHER[:-1].decode() not in str(caught.value)


def test_a_file_without_tokens_is_refused(path):
    path.write_text("# none yet\n")

    with pytest.raises(SettingsError, match="has no token"):
        TokenFile(str(path)).refresh()


def test_a_change_applies_if_the_file_keeps_its_inode_size_and_modification_time(path):
    tokens = TokenFile(str(path))
    assert tokens.role_of(ONE) is Role.READ

    write(path, f"read {OTHER.decode()}\n")

    assert (tokens.role_of(ONE), tokens.role_of(OTHER)) == (Role.NONE, Role.READ)


@pytest.mark.parametrize("fault", ["mode", "content", "folder"])
def test_every_request_is_refused_until_the_file_is_repaired(path, fault):
    tokens, text, beside = TokenFile(str(path)), path.read_text(), path.parent.with_suffix(".moved")
    damage, repair = {
        "mode": (lambda: chmod(path, 0o644), lambda: chmod(path, 0o600)),
        "content": (lambda: write(path, text + "read\n"), lambda: write(path, text)),
        "folder": (lambda: path.parent.rename(beside), lambda: beside.rename(path.parent)),
    }[fault]
    assert tokens.role_of(ONE) is Role.READ

    damage()
    for _ in range(2):
        with pytest.raises(SettingsError):
            tokens.role_of(ONE)
    repair()

    assert tokens.role_of(ONE) is Role.READ


@pytest.mark.parametrize("bit", [1 << n for n in range(9)], ids=oct)
@pytest.mark.parametrize(("owner", "allowed"), [(1000, 0o700), (0, 0o740), (1001, 0), (1, 0)])
def test_the_file_is_refused_with_any_permission_for_others(path, monkeypatch, owner, allowed, bit):
    path.chmod(0o400 | bit)
    run_as(monkeypatch, user=1000, owner=owner)

    if bit & allowed:
        assert TokenFile(str(path)).role_of(ONE) is Role.READ
    else:
        with pytest.raises(SettingsError, match="chmod 600"):
            TokenFile(str(path)).role_of(ONE)


def test_a_problem_with_the_file_is_logged_once(path, caplog):
    tokens = TokenFile(str(path))
    path.unlink()

    for _ in range(2):
        with pytest.raises(SettingsError):
            tokens.role_of(ONE)

    assert caplog.messages == [
        f"no client is admitted: {path}: cannot be read: No such file or directory"
    ]


def test_the_module_does_not_import_logging():
    """`status`, `kill` and other commands import it, and would start more slowly."""
    program = f"import sys, {TokenFile.__module__}; sys.exit('logging' in sys.modules)"

    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
