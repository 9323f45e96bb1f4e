"""Maps the commands about the connection or the server to their handler functions."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from raftcache.gateway.redis.commands.command import Command, Needs
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.in_scripts import NOT_IN_SCRIPTS
from raftcache.gateway.redis.commands.plans import Arguments, Plan
from raftcache.gateway.redis.commands.table import command_of
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.resp.replies import Reply, ReplyError
from raftcache.gateway.redis.scripts.commands import ScriptCommand

from . import (
    clients,
    configuration,
    health,
    information,
    introspection,
    sentinel,
    slowlog,
    subscriptions,
)

REPLIES: Final[Mapping[str, Callable[[ClientState, Arguments], Reply]]] = {
    "auth": clients.auth,
    "client": clients.client_,
    "cluster": health.no_cluster,
    "command": introspection.describe,
    "config": configuration.config,
    "hello": clients.hello,
    "info": information.info,
    "ping": subscriptions.ping,
    "psubscribe": partial(subscriptions.subscribe, is_pattern=True),
    "pubsub": subscriptions.pubsub,
    "punsubscribe": partial(subscriptions.unsubscribe, is_pattern=True),
    "quit": clients.quit_,
    "readonly": health.no_cluster,
    "readwrite": health.no_cluster,
    "reset": clients.reset,
    "role": health.role,
    "sentinel": sentinel.sentinel,
    "slowlog": slowlog.slowlog,
    "subscribe": partial(subscriptions.subscribe, is_pattern=False),
    "unsubscribe": partial(subscriptions.unsubscribe, is_pattern=False),
    "wait": health.wait,
}
"""The handlers of the commands with ``Execution.SERVER``, keyed by command name."""


def _needs_cursor(position: int, client: ClientState, arguments: Arguments) -> Wait:
    return partial(client.gateway.cursors.fetch, arguments[position])


PREREQUISITES: Final[Mapping[Needs, Callable[[ClientState, Arguments], Wait | None]]] = {
    Needs.QUORUM: health.needs_quorum,
    Needs.SENTINEL_MONITOR: sentinel.needs,
    Needs.STATISTICS: information.needs_for_info,
    Needs.CLUSTER_SETTINGS: configuration.needs,
    Needs.KEY_CURSOR: partial(_needs_cursor, 1),
    Needs.ELEMENT_CURSOR: partial(_needs_cursor, 2),
    Needs.EARLIER_MESSAGES: subscriptions.needs_earlier_messages,
    Needs.LAST_MESSAGES: subscriptions.needs_last_messages,
    Needs.SUBSCRIBER_COUNTS: subscriptions.needs_counts,
}
"""Each function returns what a command must await, or None if it can begin at once."""


class ServerPlan(Plan, frozen=True):
    """The plan of a command that may change the state of its connection.

    The next command may depend on that state, so it waits until this plan has finished.
    """


def prerequisite_of(client: ClientState, command: Command, arguments: Arguments) -> Wait | None:
    """Return what a command must await before it begins."""
    return None if command.needs is None else PREREQUISITES[command.needs](client, arguments)


def server_plan(client: ClientState, command: Command, arguments: Arguments) -> Plan:
    """Return the plan of a command with ``Execution.SERVER``.

    Only ``CONFIG SET`` has operations. The command's handler runs when the reply is built.
    """
    if configuration.is_write(client, arguments):
        return configuration.write_plan(client, arguments)
    session = client.session
    position = session.queue_end if command.is_queued else None

    def reply(_results: object) -> Reply:
        session.running = position
        try:
            return REPLIES[command.name](client, arguments)
        except ReplyError as error:
            return error.detached()
        finally:
            session.running = None

    return ServerPlan([], reply)


def script_command(
    client: ClientState, command: Command, database: Database, arguments: Arguments, arrival_ms: int
) -> ScriptCommand:
    """Wrap a command for a Lua process, with its connection's role and protocol version."""
    call_server = partial(_reply_to_script, client)
    return ScriptCommand(
        command,
        database,
        arguments,
        client.role,
        client.protocol,
        call_server,
        client.link.caller,
        arrival_ms,
    )


async def _reply_to_script(client: ClientState, arguments: Arguments) -> Reply:
    command = command_of(arguments, may_write=False)
    if not command.replies_to_scripts:
        raise ReplyError(NOT_IN_SCRIPTS)
    if wait := prerequisite_of(client, command, arguments):
        await wait()
    return server_plan(client, command, arguments).answer([])
