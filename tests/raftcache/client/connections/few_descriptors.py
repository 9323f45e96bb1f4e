"""A program that uses a client with each number of free file descriptors, in a child process each.

Arguments: an endpoint, "sync" or "async", and the moment from which descriptors are scarce.
"""

import asyncio
import os
import resource
import sys
import threading
import traceback
from contextlib import suppress

from raftcache.client import AsyncClient, AsyncNearCache, Client, NearCache, RequestError
from tests.support.clients import Blocking
from tests.support.waiting import BOUND_S

LIMIT = 128
FREE = range(26)


def take_descriptors(free=0):
    """Leave this many free, and return the others."""
    taken = []
    with suppress(OSError):
        while True:
            taken.append(os.dup(2))
    for _ in range(free):
        os.close(taken.pop())
    return taken


def use(client, timeout):
    """Use the connections of calls, of a watch, and of the background threads."""
    name = f"{os.getpid()}/k"
    near = client.wrap((AsyncNearCache if client.loop else NearCache)(client.inner, name))
    revision = client.set(name, "v", timeout=timeout)
    assert near.get(name, timeout=timeout) == b"v"
    with client.wrap(client.watch(name, from_rev=revision)) as watch:
        event = client.wrap(watch).next(timeout)
    return near, event


def scarcely(client):
    try:
        use(client, 0.05)
    except RequestError as error:
        print(error, flush=True)  # noqa: T201 - for the test


def check(endpoint, kind, moment, free, inherited):
    loop = asyncio.new_event_loop() if kind == "async" else None
    client = Blocking(inherited or (AsyncClient if loop else Client)(endpoint), loop)
    if moment == "later":
        client.set("k", "v", timeout=BOUND_S)
    taken = take_descriptors(free)
    if moment == "later" and loop:
        for connection in list(client._transport.connections.values()):
            connection.close()
    if moment == "threads":
        threads = [threading.Thread(target=scarcely, args=(client,)) for _ in range(4)]
        [thread.start() for thread in threads]
        [thread.join() for thread in threads]
    else:
        scarcely(client)
    for descriptor in taken:
        os.close(descriptor)
    near, event = use(client, BOUND_S)
    assert event is not None
    client.set(near.prefix, "w", timeout=BOUND_S)
    client.until(lambda: near.get(near.prefix, timeout=BOUND_S) == b"w")
    client.close()


def main(endpoint, kind, moment):
    resource.setrlimit(resource.RLIMIT_NOFILE, (LIMIT, LIMIT))
    inherited = None
    if moment == "fork":
        inherited = (AsyncClient if kind == "async" else Client)(endpoint)
        Blocking(inherited, asyncio.new_event_loop() if kind == "async" else None).get(
            "k", timeout=BOUND_S
        )
    for free in FREE:
        if (child := os.fork()) == 0:
            try:
                check(endpoint, kind, moment, free, inherited)
            except BaseException:  # noqa: BLE001 - it must not continue the loop
                traceback.print_exc()
                os._exit(1)
            os._exit(0)
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        assert code == 0, f"exit code {code} with {free} free descriptors"


if __name__ == "__main__":
    main(*sys.argv[1:])
