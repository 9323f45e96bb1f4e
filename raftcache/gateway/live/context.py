"""What the handlers of the live page share."""

import asyncio

from raftcache.client import AsyncClient
from raftcache.gateway.access.guard import Guard
from raftcache.gateway.api.context import Context
from raftcache.gateway.settings import Settings

from .events import LiveEvents
from .incidents import Incidents
from .last_hour import LastHour


class LiveContext(Context):
    """The context of all handlers, with what only the handlers of the live page need."""

    def __init__(self, settings: Settings, guard: Guard, client: AsyncClient) -> None:
        super().__init__(settings, guard, client)
        self.incidents = Incidents(self)
        self.events = LiveEvents(self, self.incidents)
        self.last_hour = LastHour(self, self.incidents)
        self.scan_turn = asyncio.Lock()
        """Many pages together load the cluster with one scan at a time."""
        self.recording_turn = asyncio.Lock()
        """One recording is judged at a time, to limit the memory."""
