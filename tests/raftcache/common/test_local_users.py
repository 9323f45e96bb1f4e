"""Which local users are admitted at a port without credentials."""

import errno
import os
import pwd
import socket
from contextlib import ExitStack, closing, contextmanager, nullcontext

import pytest

from raftcache.common.system import local_users, socket_owners
from raftcache.common.system.local_users import LocalUsers, Refusal, can_tell_users, user_ids
from raftcache.common.system.socket_owners import NoOwner
from raftcache.common.system.tcp_keepalive import reset_on_close
from tests.support.users import OTHER, as_another_user, is_root, needs_lookup
from tests.support.waiting import wait_until

ADDRESSES = [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::", "127.0.0.1")]
"""Where a server listens, and where its client connects."""


@contextmanager
def connection(addresses=ADDRESSES[0], *, is_other=False):
    """Yield the client's end and the server's end."""
    listening, target = addresses
    family = socket.AF_INET6 if ":" in listening else socket.AF_INET
    is_dual = listening == "::"
    with socket.create_server((listening, 0), family=family, dualstack_ipv6=is_dual) as listener:
        with as_another_user() if is_other else nullcontext():
            client = socket.create_connection((target, listener.getsockname()[1]))
        with client, listener.accept()[0] as accepted:
            yield client, accepted


@pytest.fixture
def users():
    with closing(LocalUsers()) as users:
        yield users


@pytest.mark.parametrize("addresses", ADDRESSES)
def test_the_own_user_is_admitted_also_after_a_half_close(users, addresses):
    with connection(addresses) as (client, accepted):
        assert users.refusal_of(accepted) is None
        client.shutdown(socket.SHUT_WR)
        assert accepted.recv(1) == b""
        assert users.refusal_of(accepted) is None


@is_root
@needs_lookup
@pytest.mark.parametrize("addresses", ADDRESSES)
@pytest.mark.parametrize("names", [[], ["1"], ["1", str(OTHER)], ["all"]])
def test_another_user_must_be_named(addresses, names):
    with closing(LocalUsers(names)) as users, connection(addresses, is_other=True) as (_, accepted):
        is_named = not {"all", str(OTHER)}.isdisjoint(names)
        assert users.refusal_of(accepted) == (None if is_named else Refusal(OTHER))


@is_root
@needs_lookup
def test_root_is_admitted_by_the_process_of_another_user():
    with as_another_user():
        users = LocalUsers()
    with closing(users), connection() as (_, accepted):
        assert users.is_checking
        assert users.refusal_of(accepted) is None


@is_root
@needs_lookup
@pytest.mark.parametrize("resets", [False, True])
def test_a_closed_socket_never_counts_as_roots(users, resets):
    with connection(is_other=True) as (client, accepted):
        if resets:
            reset_on_close(client)
        client.close()

        def is_forgotten():
            refusal = users.refusal_of(accepted)
            assert refusal is not None
            return refusal == Refusal(NoOwner.CLOSED)

        wait_until(is_forgotten)


@needs_lookup
def test_a_listening_socket_is_no_owner(users):
    """The kernel describes it if no connection matches, as for a client on another system."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        class Foreign:
            getpeername = listener.getsockname

            def getsockname(self):
                return ("127.0.0.1", 1)

        refusal = users.refusal_of(Foreign())

    assert refusal == Refusal(NoOwner.ELSEWHERE)
    assert "`users: all`" in refusal.reason


@needs_lookup
def test_a_lookup_that_fails_later_refuses(users):
    users.close()
    with connection() as (_, accepted):
        assert users.refusal_of(accepted) == Refusal(NoOwner.FAILED)


@pytest.mark.parametrize("failing", ["_connect_to_kernel", "_owner_in"])
def test_a_system_without_the_lookup_admits_everybody(monkeypatch, failing):
    def refuse():
        raise OSError

    replacement = refuse if failing == "_connect_to_kernel" else lambda _reply: NoOwner.ELSEWHERE
    monkeypatch.setattr(socket_owners, failing, replacement)

    assert not can_tell_users()
    with connection() as (_, accepted):
        assert LocalUsers().refusal_of(accepted) is None


@needs_lookup
@pytest.mark.parametrize("number", [errno.EADDRINUSE, errno.EADDRNOTAVAIL])
def test_a_lack_of_free_ports_at_the_start_does_not_admit_everybody(monkeypatch, number):
    def refuse(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(socket.socket, "bind", refuse)

    assert can_tell_users()


@is_root
@needs_lookup
def test_another_user_cannot_disturb_the_test_at_the_start(monkeypatch):
    listen = socket.socket.listen

    def let_another_user_in(listener, *backlog):
        listen(listener, *backlog)
        with as_another_user():
            stack.enter_context(socket.create_connection(listener.getsockname()))

    monkeypatch.setattr(socket.socket, "listen", let_another_user_in)
    with ExitStack() as stack:
        assert can_tell_users()


def test_users_are_named_by_name_or_number():
    assert user_ids([pwd.getpwuid(0).pw_name, "4294967294", "all"]) == [0, 2**32 - 2]


@pytest.mark.parametrize("name", ["no-such-user", "", "-1", "4294967295", "a\0b", "\u0663"])
def test_an_unknown_name_is_refused(name):
    with pytest.raises(ValueError, match="this system has no user"):
        user_ids([name])


def test_a_deleted_account_is_only_logged(caplog):
    with closing(LocalUsers(["no-such-user"])) as users, connection() as (_, accepted):
        assert users.refusal_of(accepted) is None
    assert "no user 'no-such-user'" in caplog.text


def test_refusals_are_logged_at_a_limited_rate(users, caplog, monkeypatch):
    monkeypatch.setattr(local_users, "LOG_SECONDS", 10_000)
    for _ in range(3):
        users.log(Refusal(os.geteuid()), "Redis")
    monkeypatch.setattr(local_users, "LOG_SECONDS", 0)
    users.log(Refusal(OTHER), "clients")

    assert len(caplog.messages) == 2
    assert "(2 more since the last message)" in caplog.messages[1]
