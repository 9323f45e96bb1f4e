"""Judges the order of the cache clients' writes, which their history does not show.

A linearizable history allows a write without a reply to take effect at any later time. A gateway
promises more. Its sockets show what it has read and answered, even to a client that has left.
"""

from collections import defaultdict

from ..invariants.model_store import ModelStore
from .cache_clients import PREFIX
from .client_socket import ErrorReply, Exchange, exchanges_read_by
from .gateway import GatewayProcess


def check_order(process: GatewayProcess, model: ModelStore) -> None:
    """Check the pipelines that one process has read against the committed changes.

    Raises:
        AssertionError: a check failed.
    """
    exchanges = exchanges_read_by(process)
    _check_writes_of_keys(exchanges, model)
    for exchange in exchanges:
        _check_copy(exchange, model)
    for exchange in exchanges:
        _check_replies_behind_failure(exchange)


def _check_writes_of_keys(exchanges: list[Exchange], model: ModelStore) -> None:
    """Check that no ``SET`` has passed a ``SET`` that was read before it. All values differ.

    The earlier write must not have ended as ``UNCERTAIN``. It must also have been queued at once,
    so it is the first command of a pipeline that does not have to read the sizes of values first.
    And it must have been queued only once: a pipeline that a full cache refuses is sent singly.
    """
    sets = {
        str(words[2]).encode(): (exchange, words)
        for exchange in exchanges
        for words in exchange.commands
        if words[0] == "SET"
    }
    last_read_us: defaultdict[bytes, float] = defaultdict(float)
    for _, _, key, value, _ in model.events:
        if isinstance(value, bytes) and value in sets:
            exchange, words = sets[value]
            has_reads = any(name == "GET" for name, *_ in exchange.commands)
            is_done = exchange.output.startswith(b"+OK") and b"\n-OOM" not in exchange.output
            if words is exchange.commands[0] and is_done and not has_reads:
                is_in_order = last_read_us[key] <= exchange.last_read_us
                assert is_in_order, f"no write passes an earlier write of its key: {exchange}"
            last_read_us[key] = max(last_read_us[key], exchange.read_us)


def _check_copy(exchange: Exchange, model: ModelStore) -> None:
    name, *keys = exchange.commands[0]
    if name == "COPY" and ErrorReply(exchange.output[1:].decode()).gives_up:
        is_stored = any(f"{PREFIX}{key}".encode() in model.keys for key in keys)
        assert is_stored, f"no DEL runs behind a copy that has failed: {exchange}"


def _check_replies_behind_failure(exchange: Exchange) -> None:
    """Check that all later commands have failed, if the gateway had read them by then.

    A transaction still begins and queues its commands, or they would run singly. Only its ``EXEC``
    must fail, which it does with a null reply if its ``WATCH`` has failed.
    """
    if exchange.last_read_us <= exchange.first_answered_us:
        has_failed = False
        for (name, *_), reply in zip(exchange.commands, exchange.replies, strict=False):
            is_error = isinstance(reply, ErrorReply)
            has_run = not (is_error or name == "MULTI" or reply == "QUEUED")
            has_run &= (name, reply) != ("EXEC", None)
            assert not (has_run and has_failed), f"commands behind a timeout fail: {exchange}"
            has_failed = has_failed or (is_error and reply.gives_up)
