"""The file with the tokens of a gateway that needs a token for every request.

Each line has a role and a token. There can be several tokens for a role, so that one can be
replaced while clients still use it.
"""

import hmac
import os
import secrets
from pathlib import Path
from typing import Final

from raftcache.gateway.settings import SettingsError
from raftcache.storage.files import OS_FILES, replace_file

from .roles import Role

TOKEN_BYTES: Final = 16
TOKEN_LENGTH_MIN: Final = 16
FILE_BYTES_MAX: Final = 64 * 1024
_ROLES: Final = {role.name.lower(): role for role in Role if role is not Role.NONE}


def create_tokens(path: Path) -> bool:
    """Create the file with a token for each role; return False if it exists.

    Raises:
        SettingsError: The file cannot be created.
    """
    if path.exists():
        return False
    text = "".join(f"{name} {secrets.token_hex(TOKEN_BYTES)}\n" for name in _ROLES)
    try:
        replace_file(OS_FILES, str(path.parent), path.name, text.encode())
    except OSError as error:
        if isinstance(error, FileNotFoundError) and path.exists():
            return False  # Another gateway has created it at the same time.
        raise SettingsError(f"{path}: cannot be created: {error.strerror}") from None
    return True


class TokenFile:
    """The tokens in a file, which is read again when it has changed."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._version: tuple[int, int, int] | None = None
        self._tokens: list[tuple[bytes, Role]] = []
        self._problem = ""
        """The last problem with the file of the tokens, which is logged once."""

    def role_of(self, sent: bytes) -> Role:
        """Return the role of a token; ``NONE`` if it is unknown.

        Raises:
            SettingsError: The file is missing, malformed, or readable by other users.
        """
        try:
            self.refresh()
        except SettingsError as error:
            if str(error) != self._problem:
                self._problem = str(error)
                _log_problem(error)
            raise
        found = Role.NONE
        for token, role in self._tokens:  # All of them: the time must not depend on the token.
            if hmac.compare_digest(sent, token):
                found = max(found, role)
        return found

    def strongest(self) -> str:
        """Return a token with the highest role in the file.

        Raises:
            SettingsError: As for :meth:`role_of`.
        """
        self.refresh()
        token, _ = max(self._tokens, key=lambda entry: entry[1])
        return token.decode(errors="replace")

    def refresh(self) -> None:
        """Read the file if it has changed.

        Raises:
            SettingsError: As for :meth:`role_of`.
        """
        try:
            found = os.stat(self._path)  # noqa: PTH116 - at every request
            version = (found.st_ino, found.st_mtime_ns, found.st_ctime_ns)
            if version == self._version:
                return
            self._version = None
            self._tokens = []
            with open(self._path, "rb") as file:  # noqa: PTH123 - checked by its handle
                _check_owner(self._path, os.fstat(file.fileno()))
                text = file.read(FILE_BYTES_MAX)
        except OSError as error:
            self._version = None
            self._tokens = []
            raise SettingsError(f"{self._path}: cannot be read: {error.strerror}") from None
        self._tokens = _parse(self._path, text)
        self._version = version


def _log_problem(error: SettingsError) -> None:
    import logging  # noqa: PLC0415 - the command line starts faster without it

    logging.getLogger("raftcache.gateway").error("no client is admitted: %s", error)


def _check_owner(path: str, found: os.stat_result) -> None:
    """Allow files of this user with mode 0600, and files of root, which may be mounted, to 0640."""
    is_private = not found.st_mode & (0o037 if found.st_uid == 0 else 0o077)
    if found.st_uid not in {os.getuid(), 0} or not is_private:
        raise SettingsError(f"{path}: must belong to you and have mode 0600: chmod 600 {path}")


def _parse(path: str, text: bytes) -> list[tuple[bytes, Role]]:
    tokens: list[tuple[bytes, Role]] = []
    for number, line in enumerate(text.splitlines(), 1):
        words = line.split()
        if not words or words[0].startswith(b"#"):
            continue
        role = _ROLES.get(words[0].decode("latin-1"))
        if role is None or len(words) != 2 or len(words[1]) < TOKEN_LENGTH_MIN:
            raise SettingsError(
                f"{path}:{number}: expected read, write or admin, and a token of at least"
                f" {TOKEN_LENGTH_MIN} characters"
            )
        tokens.append((words[1], role))
    if not tokens:
        raise SettingsError(f"{path}: has no token: write a line such as `read TOKEN`")
    return tokens
