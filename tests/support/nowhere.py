"""An address at which nobody answers."""

import socket

_reserved = socket.socket()
_reserved.bind(("127.0.0.1", 0))  # It doesn't listen, so connections are refused.

NOWHERE = f"127.0.0.1:{_reserved.getsockname()[1]}"
"""Host and port. No other program can listen there as long as this process runs."""

_reserved.detach()  # The port stays bound, without a warning at the end of the process.
