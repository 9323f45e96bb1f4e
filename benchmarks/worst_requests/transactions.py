"""Redis transactions and scripts at each of their limits."""

from collections.abc import Iterable, Iterator
from itertools import chain, repeat
from typing import Final, NamedTuple

from orchestrator.verification.chaos.load.redis_connection import Words
from raftcache.gateway.redis.limits import (
    TRANSACTION_BYTES_MAX,
    TRANSACTION_COMMANDS_MAX,
    TRANSACTION_REPLY_BYTES_MAX,
)
from raftcache.limits import TRANSACTION_KEYS_MAX

CHANNEL: Final = "news"
JOBS: Final = 20_000
"""A transaction that changes up to this many keys must delay other clients only briefly."""

_VALUE: Final = bytes(1_024)
_LOOP: Final = "for n = 1, ARGV[1] do redis.call({}) end"
_STORE: Final = "for n = 1, #ARGV do redis.call('SET', 'key:' .. n, ARGV[n]) end"
_READ: Final = (
    "local all = {} for n = 1, ARGV[1] do all[n] = redis.call('GET', 'key:' .. n) end return all"
)


class Transaction(NamedTuple):
    """The commands to measure, the commands that prepare them, and the messages they publish."""

    commands: Iterable[Words]
    preparation: Iterable[Words] = ()
    messages: int = 0


def large_transactions(share: float) -> dict[str, Transaction]:
    """Return the transactions to measure, by title.

    ``share`` scales their sizes. With 0.1, "MULTI: 20,000 keys" writes 2,000 keys.
    """
    jobs, keys = int(JOBS * share), int(TRANSACTION_KEYS_MAX * share)
    commands = int(TRANSACTION_COMMANDS_MAX * share)
    values = int(TRANSACTION_BYTES_MAX * share) // len(_VALUE)
    replies = int(TRANSACTION_REPLY_BYTES_MAX * share) // len(_VALUE)
    additions = (("ZADD", "z", n * 7_919 % commands, n) for n in range(commands))
    return {
        "MULTI: 20,000 keys": Transaction(_multi(_each(jobs, "HSET", "data", _VALUE))),
        "MULTI: 200,000 commands": Transaction(_multi(additions)),
        "MULTI: 100,000 keys": Transaction(
            _multi(chain(_each(keys, "HSET", "data", 1), _each(keys, "EXPIRE", 3_600)))
        ),
        "MULTI: 100,000 larger values": Transaction(
            _multi(_each(keys, "SET", _VALUE[:500], "EX", 3_600)),
            _each(keys, "SET", 1, "EX", 3_600),
        ),
        "MULTI: 64 MiB": Transaction(_multi(_each(values, "SET", _VALUE))),
        "MULTI: reply of 64 MiB": Transaction(
            _multi(_each(replies, "GET")), _each(replies, "SET", _VALUE)
        ),
        "MULTI: 20,000 messages": Transaction(
            _multi(repeat(("PUBLISH", CHANNEL, _VALUE), jobs)), messages=jobs
        ),
        "DEL: 100,000 keys": Transaction(
            [("DEL", *_keys(keys))], _each(keys, "SET", 1, "EX", 3_600)
        ),
        "script: 20,000 keys": _loop(jobs, "'HSET', 'key:' .. n, 'data', ARGV[2]"),
        "script: 200,000 commands": _loop(commands, "'ZADD', 'z', n * 7919 % ARGV[1], n"),
        "script: 100,000 keys": _loop(keys, "'HSET', 'key:' .. n, 'data', 1"),
        "script: 64 MiB": Transaction([("EVAL", _STORE, 0, *[_VALUE] * values)]),
        "script: reply of 64 MiB": Transaction(
            [("EVAL", _READ, 0, replies)], _each(replies, "SET", _VALUE)
        ),
    }


def _keys(count: int) -> Iterator[str]:
    return (f"key:{number}" for number in range(1, count + 1))


def _each(count: int, name: str, *arguments: str | bytes | int) -> Iterator[Words]:
    return ((name, key, *arguments) for key in _keys(count))


def _multi(commands: Iterable[Words]) -> Iterable[Words]:
    return chain([("MULTI",)], commands, [("EXEC",)])


def _loop(count: int, call: str) -> Transaction:
    return Transaction([("EVAL", _LOOP.format(call), 0, count, _VALUE)])
