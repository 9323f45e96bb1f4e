"""One blocking interface to both clients, so that a test is written once."""

import asyncio
import inspect
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from raftcache.client import AsyncClient, Client, recipes

from .fake_node import FakeNode
from .waiting import BOUND_S, wait_until


class Blocking:
    """Wraps a client or one of its objects, and runs its coroutine methods in ``loop``."""

    def __init__(self, inner, loop):
        self.inner = inner
        self.loop = loop

    def __getattr__(self, name):
        method = getattr(self.inner, name)
        if self.loop is None or not inspect.iscoroutinefunction(method):
            return method
        return lambda *args, **kwargs: self.run(method(*args, **kwargs))

    def __enter__(self):
        return self.run(self.inner.__aenter__() if self.loop else self.inner.__enter__())

    def __exit__(self, *error):
        self.run(self.inner.__aexit__(*error) if self.loop else self.inner.__exit__(*error))

    def run(self, awaitable):
        """Await a result of the asyncio client. That of the blocking one is returned as it is."""
        return awaitable if self.loop is None else self.loop.run_until_complete(awaitable)

    def wrap(self, inner):
        return Blocking(inner, self.loop)

    def wait(self, seconds):
        """Let time pass while the client does its background work."""
        self.run(asyncio.sleep(seconds) if self.loop else time.sleep(seconds))

    def until(self, condition, what=""):
        """Wait for a condition while the client does its background work."""

        def check():
            if self.loop is not None:
                self.run(asyncio.sleep(0))
            return condition()

        return wait_until(check, what or str(condition), pause_s=0.001)

    def begin(self, function, *args, **options):
        """Begin a call of the inner client in a task or a thread, and return its future."""
        if self.loop is not None:

            async def call():
                return await function(*args, **options)

            return self.loop.create_task(call())
        pool = ThreadPoolExecutor(1)
        future = pool.submit(function, *args, **options)
        pool.shutdown(wait=False)
        return future

    def finish(self, future):
        """Wait for a call of :meth:`begin`, and return its result."""
        self.until(future.done, "the call ends")
        return future.result()

    def collect(self, iterator):
        """Return the items of an iterator of either client."""

        async def collect():
            return [item async for item in iterator]

        return self.run(collect()) if self.loop else list(iterator)

    def recipe(self, name, *args, **options):
        """Create the ``Lock``, ``Semaphore``, ``Election`` or ``WorkQueue`` for this client."""
        made = getattr(recipes, f"Async{name}" if self.loop else name)
        return self.wrap(made(self.inner, *args, **options))

    def cached(self, function, **options):
        """Decorate a plain function for this client. Its ``invalidate`` blocks, too."""
        options = {"ttl": 600, "patience": BOUND_S, **options}
        if self.loop is None:
            return recipes.cached(self.inner, **options)(function)

        async def awaited(*args):
            return function(*args)

        def call(*args):
            return self.run(decorated(*args))

        decorated = recipes.async_cached(self.inner, **options)(awaited)
        call.invalidate = lambda *args: self.run(decorated.invalidate(*args))
        return call


@contextmanager
def connected(kind, *nodes, **options):
    """Create a client that starts at the first of these nodes or endpoints.

    ``kind`` is "sync" or "async". If the first is a node, the client is connected to it.
    """
    endpoints = [getattr(node, "endpoint", node) for node in nodes]
    options = {"timeout": BOUND_S, **options}
    with ExitStack() as stack:
        if kind == "sync":
            client = Blocking(Client(endpoints, **options), None)
        else:
            loop = stack.enter_context(asyncio.Runner()).get_loop()
            client = Blocking(AsyncClient(endpoints, **options), loop)
        stack.callback(client.close)
        if isinstance(nodes[0], FakeNode):
            client.ping(endpoints[0], timeout=BOUND_S)
        client._routing._position = 0
        yield client
