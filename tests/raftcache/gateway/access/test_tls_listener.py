"""The limit for unfinished TLS handshakes, and the files of a certificate."""

import asyncio
import errno
import os
import shutil
import socket
import ssl
import subprocess
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest

from raftcache.common.system.malloc import find_malloc_trim
from raftcache.gateway.access import tls
from raftcache.gateway.access.tls import Certificate, TlsListener
from raftcache.gateway.settings import Settings, SettingsError, Tls
from raftcache.sizing import GATEWAY_CLIENT_BYTES
from tests.support.certificates import make_certificate, trusting
from tests.support.waiting import BOUND_S


@pytest.fixture(scope="module")
def pairs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    return [make_certificate(folder, name) for name in ("first.example", "second.example")]


@pytest.fixture
def files(pairs, tmp_path):
    own = Tls(str(tmp_path / "tls.pem"), str(tmp_path / "tls.key"))
    shutil.copy(pairs[0].certificate, own.certificate)
    shutil.copy(pairs[0].key, own.key)
    return own


class Greeter(asyncio.Protocol):
    """Greets a client, and closes the connection."""

    def connection_made(self, transport):
        transport.write(b"hello")
        transport.close()


def test_only_unfinished_handshakes_count_and_the_oldest_is_ended(pairs, monkeypatch):
    monkeypatch.setattr(tls, "HANDSHAKES_MAX", 3)
    monkeypatch.setattr(tls, "STALL_SECONDS", 0)
    monkeypatch.setattr(tls, "HANDSHAKE_SECONDS", 10 * BOUND_S)
    listening = socket.create_server(("127.0.0.1", 0))
    address = listening.getsockname()

    def greet(connection):
        with trusting(pairs[0]).wrap_socket(connection) as secured:
            assert secured.recv(5) == b"hello"

    def connect():
        return opened.enter_context(socket.create_connection(address, timeout=BOUND_S))

    def clients():
        slow = connect()
        for _ in range(5):
            greet(connect())
        greet(slow)
        silent = [connect() for _ in range(4)]
        assert silent[0].recv(1) == b""
        greet(silent[1])
        return silent[2]

    async def serve():
        listener = TlsListener(listening, Greeter, Certificate(pairs[0]).context)
        listener.start(10)
        try:
            waiting = await asyncio.to_thread(clients)
        finally:
            await listener.close()
        assert await asyncio.to_thread(waiting.recv, 1) == b""
        assert (listening.fileno(), len(asyncio.all_tasks())) == (-1, 1)

    with ExitStack() as opened:
        asyncio.run(serve())


def test_connections_that_have_waited_for_the_start_do_not_displace_each_other(pairs, monkeypatch):
    monkeypatch.setattr(tls, "HANDSHAKES_MAX", 2)
    monkeypatch.setattr(tls, "HANDSHAKE_SECONDS", BOUND_S)
    monkeypatch.setattr(tls, "STALL_SECONDS", BOUND_S)
    listening = socket.create_server(("127.0.0.1", 0))
    queued = [socket.create_connection(listening.getsockname(), BOUND_S) for _ in range(8)]

    def greeting(connection):
        with trusting(pairs[0]).wrap_socket(connection) as secured:
            return secured.recv(5)

    async def greetings():
        listener = TlsListener(listening, Greeter, Certificate(pairs[0]).context)
        listener.start(10)
        found = [await asyncio.to_thread(greeting, connection) for connection in queued]
        await listener.close()
        return found

    assert asyncio.run(greetings()) == [b"hello"] * len(queued)


@pytest.mark.slow
def test_a_connection_keeps_little_memory_after_much_data_in_both_directions(pairs):
    data = os.urandom(1 << 19)
    listening = socket.create_server(("127.0.0.1", 0))
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 15)
    trim = find_malloc_trim()

    class Echo(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport, self.received = transport, bytearray()

        def data_received(self, part):
            self.received += part
            if len(self.received) == len(data):  # The later writes find the socket full.
                for start in range(0, len(data), 1 << 17):
                    self.transport.write(self.received[start : start + (1 << 17)])
                self.received = bytearray()

    def memory_after(count):
        for _ in range(count):
            plain = socket.create_connection(listening.getsockname(), timeout=BOUND_S)
            opened.enter_context(plain.dup())  # It stays open without the client's buffers.
            with context.wrap_socket(plain) as secured, secured.makefile("rb") as replies:
                secured.sendall(data)
                assert replies.read(len(data)) == data
        trim()
        return psutil.Process().memory_info().rss

    async def serve():
        listener = TlsListener(listening, Echo, Certificate(pairs[0]).context)
        listener.start(10)
        before = await asyncio.to_thread(memory_after, 2)
        after = await asyncio.to_thread(memory_after, 60)
        await asyncio.to_thread(opened.close)
        await listener.close()
        return (after - before) / 60

    context = trusting(pairs[0])
    with ExitStack() as opened:
        assert asyncio.run(serve()) < GATEWAY_CLIENT_BYTES


def serves(certificate, pair):
    """Return whether a new connection gets the certificate of this pair."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = trusting(pair).wrap_bio(back, there)
    server = certificate.context.wrap_bio(there, back, server_side=True)
    for side in (client, server):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    try:
        client.do_handshake()
    except ssl.SSLCertVerificationError:
        return False
    return True


@pytest.mark.parametrize("order", [("certificate", "key"), ("key", "certificate")], ids=str)
def test_a_new_certificate_is_used_once_both_files_are_replaced(pairs, files, order, caplog):
    certificate = Certificate(files)
    first, last = (Path(getattr(files, name)) for name in order)
    new = [shutil.copy(getattr(pairs[1], name), first.with_name(name)) for name in order]

    first.unlink()
    assert serves(certificate, pairs[0])
    Path(new[0]).replace(first)
    assert [serves(certificate, pair) for pair in pairs] == [True, False]
    assert caplog.text.count("the former certificate stays in use") == 2, "once for each change"
    Path(new[1]).replace(last)
    assert [serves(certificate, pair) for pair in (*pairs, pairs[1])] == [False, True, True]


@pytest.mark.parametrize("name", ["certificate", "key"])
def test_a_missing_file_is_named(files, name):
    Path(getattr(files, name)).unlink()

    with pytest.raises(SettingsError, match=f"^{getattr(files, name)}: cannot be read"):
        Certificate(files)


def test_a_key_with_a_password_is_refused_without_a_prompt(pairs, files):
    encrypt = ["openssl", "pkey", "-aes128", "-passout", "pass:secret"]
    subprocess.run([*encrypt, "-in", pairs[0].key, "-out", files.key], check=True)

    with pytest.raises(SettingsError, match="the key is encrypted"):
        Certificate(files)


def test_connections_are_accepted_again_after_an_error(pairs):
    class Exhausted(socket.socket):
        errors, has_yielded = 2, True

        def accept(self):
            assert self.has_yielded, "other work continues between two attempts"
            self.errors -= 1
            if self.errors >= 0:
                self.has_yielded = False
                asyncio.get_running_loop().call_soon(setattr, self, "has_yielded", True)
                raise OSError(errno.EMFILE, "Too many open files")
            return super().accept()

    async def greeting():
        listening = Exhausted()
        listening.bind(("127.0.0.1", 0))
        listener = TlsListener(listening, Greeter, Certificate(pairs[0]).context)
        listener.start(10)
        address = listening.getsockname()
        reader, writer = await asyncio.open_connection(*address, ssl=trusting(pairs[0]))
        found = await reader.read()
        writer.close()
        await writer.wait_closed()
        await listener.close()
        return found

    assert asyncio.run(asyncio.wait_for(greeting(), BOUND_S)) == b"hello"


def test_with_tls_and_tokens_a_gateway_may_listen_on_any_address(files):
    remote = {"format": 1, "cluster": "c", "host": "192.0.2.1", "port": 0, "nodes": []}

    Settings(**remote, tls=files, tokens_file="tokens").check()
    with pytest.raises(SettingsError, match="needs `tls`"):
        Settings(**remote, tokens_file="tokens").check()
