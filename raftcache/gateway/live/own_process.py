"""Describes the gateway's own process, for its row on the live page."""

import os
import time
from typing import Any, Final

from ...common.build import running_build
from ...common.program import PROGRAM
from ..settings import Settings
from .processes import process_state

CPU_SECONDS_MIN: Final = 0.5
"""The shortest interval over which the use of the processor is measured."""


class OwnProcess:
    """Measures the gateway, without its Lua processes."""

    def __init__(self) -> None:
        self._started = self._measured = time.monotonic()
        self._cpu_seconds = time.process_time()
        self._cpu_percent: float | None = None

    def describe(self, settings: Settings) -> dict[str, Any]:
        """Return the field ``gateway`` of the event ``members``."""
        now = time.monotonic()
        if (elapsed := now - self._measured) >= CPU_SECONDS_MIN:
            before, self._cpu_seconds = self._cpu_seconds, time.process_time()
            self._cpu_percent = round(100 * (self._cpu_seconds - before) / elapsed, 1)
            self._measured = now
        scheme = ("redis" if settings.redis else "http") + ("s" if settings.tls else "")
        address = settings.redis or settings.http
        return {
            "address": address and f"{scheme}://{address.host}:{address.port}",
            "start_command": None if settings.is_remote else f"{PROGRAM} start",
            "build": running_build(),
            "uptime_ms": round((now - self._started) * 1_000),
            "memory_bytes": process_state(os.getpid()).memory_bytes,
            "cpu_percent": self._cpu_percent,
        }
