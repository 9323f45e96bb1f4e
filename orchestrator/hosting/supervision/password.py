"""The password of a gateway with ``gateway.plaintext``.

`up` takes it from the environment, and stores it until `down` as the only token of the gateway.
"""

import re

from raftcache.common.process.environment import read_variable
from raftcache.gateway.access.token_file import TOKEN_LENGTH_MIN
from raftcache.gateway.settings import plaintext_warnings

from ...errors import BadConfiguration
from ...files import replace_file
from ..config.spec import PASSWORD_VARIABLE, Spec
from ..folder.paths import Paths
from ..folder.state import ClusterState

LENGTH_MAX = 512
_ALLOWED = re.compile(rf"[!-~]{{{TOKEN_LENGTH_MIN},{LENGTH_MAX}}}")
"""An HTTP client can't send other characters in a bearer token."""
_HINT = (
    f"export {PASSWORD_VARIABLE}=$(openssl rand -hex 16)   makes one\n"
    f"docker run --env {PASSWORD_VARIABLE} ...   passes it to a container"
)


def require_password(paths: Paths, spec: Spec, *, is_running: bool) -> None:
    """Check the password, if one is needed. Without the variable, a running cluster keeps its own.

    Raises:
        BadConfiguration: it is missing or not allowed.
    """
    if spec.plaintext and not _read_password() and not (is_running and paths.password.exists()):
        require_password_variable()


def require_password_variable() -> None:
    """Raise BadConfiguration unless the environment has a password that is allowed."""
    if not _read_password():
        raise BadConfiguration(
            f"gateway.plaintext needs a password, but {PASSWORD_VARIABLE} is not set", hint=_HINT
        )


def store_password(paths: Paths) -> None:
    """Replace the previous password, if the variable is set. A running gateway notices that."""
    if password := _read_password():
        replace_file(paths.password, f"admin {password}\n".encode(), private=True)


def password_warnings(state: ClusterState) -> list[str]:
    """Return warnings if the password is sent over a network, or if it protects nothing."""
    if state.plaintext:
        return plaintext_warnings(filter(None, (state.gateway, state.redis)))
    if read_variable(PASSWORD_VARIABLE):
        return [f"{PASSWORD_VARIABLE} is not used without gateway.plaintext (`up --plaintext`)"]
    return []


def _read_password() -> str:
    password = read_variable(PASSWORD_VARIABLE)
    if password and not _ALLOWED.fullmatch(password):
        raise BadConfiguration(
            f"{PASSWORD_VARIABLE} must have {TOKEN_LENGTH_MIN} to {LENGTH_MAX} ASCII letters, "
            "digits and punctuation marks, without spaces",
            hint=_HINT,
        )
    return password
