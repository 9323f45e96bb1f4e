"""A variant of asyncio's TLS protocol that uses less memory per connection.

asyncio gives each connection 256 KiB for reading, and OpenSSL's buffers keep the largest size that
they have had, such as that of a reply. There is no setting for either, so this class replaces
private parts of asyncio's ``SSLProtocol``.
"""

import contextlib
from asyncio import BaseTransport, sslproto
from typing import Any, Final

RECORD_BYTES: Final = 16 * 1024
"""The maximum payload of a TLS record."""
READ_BYTES: Final = 64 * 1024

_AsyncioProtocol: Any = sslproto.SSLProtocol


class TlsProtocol(_AsyncioProtocol):  # type: ignore[misc] # the stubs lack its private parts
    """Encrypts one record at a time.

    All connections of an event loop can share the ``read_buffer``, because it is copied at once.
    """

    max_size = RECORD_BYTES

    def __init__(self, read_buffer: memoryview, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._ssl_buffer = self._ssl_buffer_view = read_buffer
        self._set_read_buffer_limits(RECORD_BYTES)
        self._encrypted: list[bytes] = []
        """Encrypted data that is still unsent. It precedes the data in OpenSSL's buffer."""
        self._encrypted_bytes = 0

    def connection_made(self, transport: BaseTransport) -> None:
        """Expose the underlying transport as ``tcp_transport``, because it has its own buffer."""
        self._extra["tcp_transport"] = transport
        super().connection_made(transport)

    def _do_write(self) -> None:
        backlog = self._write_backlog
        with contextlib.suppress(*sslproto.SSLAgainErrors):
            while backlog:
                data = memoryview(backlog[0])
                count = self._sslobj.write(data[:RECORD_BYTES])
                self._write_buffer_size -= count
                if count < len(data):
                    backlog[0] = data[count:]
                else:
                    backlog.popleft()
                self._encrypted_bytes += self._outgoing.pending
                self._encrypted.append(self._outgoing.read())
        self._process_outgoing()

    def _process_outgoing(self) -> None:
        if self._encrypted and not self._ssl_writing_paused:
            data = b"".join(self._encrypted)
            self._drop_encrypted()
            self._transport.write(data)
        super()._process_outgoing()

    def _get_write_buffer_size(self) -> int:
        return int(super()._get_write_buffer_size()) + self._encrypted_bytes

    def connection_lost(self, error: Exception | None) -> None:
        """Drop what was not sent."""
        self._drop_encrypted()
        super().connection_lost(error)

    def _drop_encrypted(self) -> None:
        self._encrypted.clear()
        self._encrypted_bytes = 0
