"""Writes and deletes any number of keys, in batches.

The client's ``set_many`` and ``delete_many`` use transactions instead. One refused value would keep
the others from being stored.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress

from raftcache.client import Client, Delete, Set
from raftcache.client.requests.clearing import Clearing
from raftcache.client.requests.steps import REQUESTS, Steps
from raftcache.errors import REFUSALS, DefiniteError


def store(
    client: Client[bytes], values: Mapping[bytes, bytes], ttl: float | None
) -> dict[bytes, Exception]:
    """Write keys; return the error for each one that was refused."""
    refused: dict[bytes, Exception] = {}
    unsent = list(values)
    while unsent:
        pipeline = client.pipeline()
        results = {name: pipeline.set(name, values[name], ttl=ttl) for name in unsent}
        with suppress(*REFUSALS):  # of a whole batch; the pipeline does not send the next ones
            pipeline.send()
        unsent = []
        for name, result in results.items():
            try:
                result.result()
            except REFUSALS as error:
                refused[name] = error
            except DefiniteError as error:
                if type(error) is not DefiniteError:
                    raise
                unsent.append(name)
    return refused


def queue(client: Client[bytes], values: Mapping[bytes, bytes], ttl: float | None) -> Steps[None]:
    """Queue writes, and wait only for room. A key whose write fails is deleted later.

    Raises:
        Unreachable: There is an outage, and the client can't remember further keys to delete.
    """
    for name, value in values.items():
        ops = REQUESTS.batch([Set(name, value, ttl=ttl), Delete(name)]).fields["ops"]
        yield from client._enqueue(ops[:1], ops[1:])  # noqa: SLF001


def delete(client: Client[bytes], names: Iterable[bytes]) -> None:
    """Delete keys."""
    with client.pipeline() as pipeline:
        results = [pipeline.delete(name) for name in names]
    for result in results:
        result.result()


def delete_prefix(client: Client[bytes], prefix: bytes) -> None:
    """Delete all keys with a prefix. Without a prefix, locks and queues of others stay."""
    clearing = Clearing(prefix, "nothing" if prefix else "recipes", client._seconds(None))  # noqa: SLF001
    client._run(clearing.run_as_clear())  # noqa: SLF001
