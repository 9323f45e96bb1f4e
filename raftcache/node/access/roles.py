"""What the roles of clients allow."""

from raftcache.common.formats.key_files import ClientRole
from raftcache.operations import OPERATIONS
from raftcache.protocol.requests import Request


def refusal_of(request: Request, role: ClientRole | None) -> tuple[str, str] | None:
    """Return the error code and the message if this role does not allow a request, else None.

    ``role`` is None if the credential of the client was revoked while it was connected.
    """
    if role == "admin":
        return None
    if role is None:
        return "unauthorized", "the credential of this client was revoked"
    needed = OPERATIONS[request.op].role
    if needed == "admin":
        return "forbidden", (
            f"`{request.op}` is for administration: use the node's admin socket, or a credential"
            " with the role admin"
        )
    if role != "write" and (request.is_mutation or needed == "write"):
        return "forbidden", f"this client may only read: `{request.op}` needs the role write"
    return None
