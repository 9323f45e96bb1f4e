"""The commands of subscribers. ``pubsub`` delivers the messages."""

import contextlib
from functools import partial
from typing import Final

from raftcache.gateway.redis.commands.command import Command, Execution, Needs
from raftcache.gateway.redis.commands.patterns import Pattern, check_length
from raftcache.gateway.redis.commands.plans import Arguments, name_of, wrong_arity
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.links import while_connected
from raftcache.gateway.redis.pubsub.notifications import is_never_published
from raftcache.gateway.redis.resp.replies import PONG, Encoded, Reply, ReplyError, push, unavailable
from raftcache.operations import KEY_EVENTS

_NOT_ANSWERED: Final = "the cluster did not answer in time: try again later"
_NEVER_PUBLISHED: Final = (
    "ERR these keyspace notifications are never published, so nothing was subscribed. The only"
    f" events are {', '.join(KEY_EVENTS)}: use `set` for every write to a string, and `changed` for"
    " every write to a collection. Name a database from 0 to 15, or use PSUBSCRIBE for a pattern"
)
_PING: Final = Command(
    "ping", -1, execution=Execution.SERVER, needs=Needs.EARLIER_MESSAGES, uses_data=False
)


def needs_earlier_messages(client: ClientState, _arguments: Arguments) -> Wait:
    """Return a callback that waits until all earlier published messages are delivered."""
    return partial(_catch_up, client)


def needs_last_messages(client: ClientState, _arguments: Arguments) -> Wait | None:
    """Like :func:`needs_earlier_messages`, for unsubscribing. This wait never fails."""
    return partial(_try_to_catch_up, client) if client.subscriber.count else None


def needs_counts(client: ClientState, _arguments: Arguments) -> Wait | None:
    """Return a callback that waits for the subscriber counts of the other gateways.

    Only a gateway that has just started needs to wait. Otherwise return None.
    """
    has_started = client.gateway.channels.exchange.has_started
    return None if has_started.is_set() else has_started.wait


async def _catch_up(client: ClientState) -> None:
    gateway = client.gateway

    async def attempt() -> None:
        if not await gateway.channels.catch_up(client.subscriber):
            gateway.backend.quorum.report_unanswered()
            raise unavailable(_NOT_ANSWERED)

    try:
        async with while_connected(client.link, None):
            await gateway.backend.quorum.retry(attempt, client.context)
    except (TimeoutError, ReplyError):
        if not client.subscriber.count:
            gateway.channels.remove(client.subscriber)
        if client.link.has_left():  # After a half-close, it reads the replies but gets no message.
            return
        if client.link.is_ending:
            client.link.hang_up()
        raise unavailable(_NOT_ANSWERED) from None


async def _try_to_catch_up(client: ClientState) -> None:
    with contextlib.suppress(TimeoutError):
        async with while_connected(client.link, None):
            await client.gateway.channels.catch_up(client.subscriber)


def subscribe(client: ClientState, arguments: Arguments, *, is_pattern: bool) -> Reply:
    """``SUBSCRIBE channel [channel ...]`` and ``PSUBSCRIBE``."""
    subscriber = client.subscriber
    names = arguments[1:]
    if is_pattern:
        check_length(max(names, key=len))
    elif all(map(is_never_published, names)):
        if not subscriber.count:  # Its wait for earlier messages has made it a listener.
            client.gateway.channels.remove(subscriber)
        raise ReplyError(_NEVER_PUBLISHED)
    confirmations = []
    for name in names:
        if client.id in client.gateway.clients:  # Otherwise nothing would end the subscription.
            client.gateway.channels.subscribe(subscriber, name, is_pattern=is_pattern)
        confirmations.append(push(arguments[0].lower(), name, subscriber.count))
    return _confirm(client, confirmations)


def unsubscribe(client: ClientState, arguments: Arguments, *, is_pattern: bool) -> Reply:
    """``UNSUBSCRIBE [channel ...]`` and ``PUNSUBSCRIBE``."""
    subscriber = client.subscriber
    kind = arguments[0].lower()
    confirmations = []
    for name in arguments[1:] or list(subscriber.names(is_pattern=is_pattern)):
        client.gateway.channels.unsubscribe(subscriber, name, is_pattern=is_pattern)
        confirmations.append(push(kind, name, subscriber.count))
    return _confirm(client, confirmations or [push(kind, None, subscriber.count)])


def _confirm(client: ClientState, pushes: list[Encoded]) -> Encoded:
    """Return the confirmations, which are sent once all gateways have the new subscriber counts."""
    if (shared := client.gateway.channels.exchange.when_shared()) is not None:
        client.link.hold_output(shared)
    return Encoded(b"".join(each.resp2 for each in pushes), b"".join(each.resp3 for each in pushes))


def ping(client: ClientState, arguments: Arguments) -> Reply:
    """``PING [message]`` of a subscriber. In RESP2 its reply looks like a message."""
    if len(arguments) > 2:
        raise wrong_arity(arguments)
    if client.protocol == 2:
        return [b"pong", b"".join(arguments[1:])]
    return arguments[1] if len(arguments) == 2 else PONG


def pubsub(client: ClientState, arguments: Arguments) -> Reply:
    """``PUBSUB subcommand``, about the subscribers of all gateways."""
    channels = client.gateway.channels.exchange.counts
    match arguments[1].upper(), *arguments[2:]:
        case [b"NUMPAT"]:
            return len(channels.by_pattern)
        case [b"NUMSUB", *names]:
            counts = [(name, channels.by_channel.get(name, 0)) for name in names]
            return [part for pair in counts for part in pair]
        case [b"CHANNELS"]:
            return list(channels.by_channel)
        case [b"CHANNELS", pattern]:
            return list(filter(Pattern(pattern).matches, channels.by_channel))
        case _:
            raise wrong_arity([b"pubsub|channels"])


def when_subscribed(client: ClientState, command: Command, arguments: Arguments) -> Command:
    """Return the definition of a command that applies while the connection has subscriptions.

    Raises:
        ReplyError: RESP2 does not allow it, because its reply could be taken for a message.
    """
    if command.name == "ping":
        return _PING
    if client.protocol == 3 or command.name.endswith(("subscribe", "quit", "reset")):
        return command
    name = name_of([b"|".join(arguments[: 2 if command.subcommands else 1])])
    raise ReplyError(
        f"ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET"
        " are allowed in this context"
    )
