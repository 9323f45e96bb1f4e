"""What pyzmq itself allows, without Raft, store and sessions.

``Echo`` is one process that replies at once. ``Replicate`` is three: the first sends each batch of
requests to the others, and replies when one of them has acknowledged it. With durability ``fsync``,
each has written and synced the batch before. ``Relay`` is the least that a Redis gateway does.
"""

from .system import Gateway, System, first_line


class Echo(System):
    """One process that replies at once."""

    driver = "ours_req"

    def start(self) -> None:
        """Start it."""
        self.target = first_line(self.run("floor_process.py", "echo"))


class Relay(System):
    """One blocking loop that turns each ``GET`` into a request to the leader behind a gateway."""

    driver = "redis_blocking"

    def __init__(self, gateway: Gateway) -> None:
        super().__init__("relay", gateway.durability)
        self._gateway = gateway

    def missing(self) -> str:
        """Look for what the gateway needs."""
        return self._gateway.missing()

    def start(self) -> None:
        """Start it. The gateway is running."""
        self.target = first_line(self.run("floor_process.py", "relay", self._gateway.leader))


class Replicate(System):
    """Three processes that replicate and acknowledge."""

    driver = "ours_req"
    mixes = ("set",)

    def start(self) -> None:
        """Start the followers, then the leader."""
        logs = [str(self.folder / name) if self.durability == "fsync" else "-" for name in "abc"]
        followers = [first_line(self.run("floor_process.py", "follow", log)) for log in logs[1:]]
        self.target = first_line(self.run("floor_process.py", "lead", logs[0], *followers))
