"""The exceptions for requests that are refused."""

from typing import Any, Final

NAME_SHOWN_MAX: Final = 40
"""How many characters of a client's text an error message repeats."""


class Refused(Exception):  # noqa: N818 - the protocol's word, and no error of ours
    """A request was refused before it had any effect. :mod:`.replies` encodes the reply.

    ``code`` and ``message`` are fields of the reply. ``id`` is the id of the request, or None if it
    cannot be read. ``json`` is the encoding of the reply. ``in_operation``: the cause is one
    operation of a transaction.
    """

    def __init__(
        self,
        code: str,
        message: str,
        *,
        request_id: Any = None,
        json: bool = False,
        b64: bool = False,
        in_operation: bool = False,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.id = request_id
        self.json = json
        self.b64 = b64
        self.in_operation = in_operation


class FieldError(Exception):
    """A field is invalid. The caller converts this to :class:`Refused` for the request."""

    def __init__(self, code: str, message: str, *, in_operation: bool = False) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.in_operation = in_operation


def shown(text: object) -> str:
    """Quote a client's text for an error message, and shorten it if necessary."""
    whole = str(text)
    cut = whole if len(whole) <= NAME_SHOWN_MAX else whole[:NAME_SHOWN_MAX] + "…"
    return f"`{cut}`"
