"""The time limit of a command's requests."""

from time import monotonic
from typing import Final

import msgspec

EXTENSIONS_MAX: Final = 2
"""How many times a request may time out and get more time, while the cluster has a quorum."""


class Deadline(msgspec.Struct, gc=False):
    """The time at which the current request fails. ``seconds`` is the timeout of each request."""

    seconds: float
    expires_at: float
    extensions: int = 0

    def renew(self) -> None:
        """Restart the timeout of the current request."""
        self.expires_at = monotonic() + self.seconds

    def begin_request(self) -> None:
        """Restart the timeout and the count of extensions for the command's next request."""
        self.extensions = 0
        self.renew()

    def extend(self, *, timed_out: bool, had_outage: bool) -> bool:
        """Renew the deadline after a failed request; return False if no extension is left.

        A request may time out although there is a quorum, for example on a slow disk. Extensions
        are limited because other requests wait behind that request.
        """
        self.extensions = 0 if had_outage else self.extensions + timed_out
        self.renew()
        return self.extensions <= EXTENSIONS_MAX
