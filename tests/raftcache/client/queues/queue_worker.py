"""A worker of a queue, for tests of both clients."""

from raftcache.client import Timeout
from tests.support.clients import Blocking


class Worker:
    """A client of either kind with a queue, whose methods block."""

    def __init__(self, client, name="mail", max_attempts=3, retry_delay=0):
        self.cache, self.loop = client, client.loop
        self.queue = client.recipe(
            "WorkQueue", name, max_attempts=max_attempts, retry_delay=retry_delay
        )

    def close(self):
        self.cache.wrap(self.cache._root).close()

    def get(self, timeout=0):
        job = self.queue.get(timeout)
        return job and Blocking(job, self.loop)

    def drain(self):
        values = []
        while job := self.get():
            values.append(job.value)
            job.ack()
        return values

    def spy(self, on_step):
        """Call a function after each step of the client, which may raise an error."""
        perform = self.cache._root._perform_step

        def blocking(step, deadline):
            result = perform(step, deadline)
            on_step(step, result)
            return result

        async def awaiting(step, deadline):
            result = await perform(step, deadline)
            on_step(step, result)
            return result

        self.cache._root._perform_step = blocking if self.loop is None else awaiting

    def lose_next_request(self):
        root = self.cache._root

        def lose(_spec, _timeout):
            del root._perform
            raise Timeout("no reply")

        root._perform = lose
