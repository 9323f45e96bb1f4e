"""The settings of a node process: a JSON file that the orchestrator writes.

The settings that users choose are declared in ``raftcache.settings``.
"""

import logging
import os
from pathlib import Path
from typing import Any, Literal

import msgspec

from raftcache.common.build import running_build
from raftcache.errors import RaftCacheError
from raftcache.raft.election_timeout import BACKOFF_MS_MAX
from raftcache.raft.types import RaftOptions
from raftcache.settings import (
    LIVE_SETTINGS,
    SETTINGS_FORMAT,
    SLOW_MOTION_FILE,
    LimitSettings,
    SharedSettings,
    from_sections,
)

from .interfaces import NodeInfo

CHECK_MS = 200
"""How often a node looks whether its settings file has changed."""

_log = logging.getLogger("raftcache.node")


class SettingsError(RaftCacheError):
    """The settings can't be used. The message names the file and the field."""


class JoinSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The endpoints of the known peers, which a node without state asks to join."""

    peers: list[str]


class DiscoverySettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How a node that nobody manages finds or creates its cluster."""

    peers: list[str]
    """The endpoints of the nodes that create the cluster."""
    expect: int
    """How many nodes these must be; 0: this node only joins."""
    restore: str = ""
    """The path of a snapshot with which a new cluster begins."""
    keep_ttl: bool = False
    """Whether restored keys keep the times to live that they had when the snapshot was taken."""
    restore_folder: str = ""
    """The folder of a node, if that snapshot was made from a folder."""

    @property
    def restore_source(self) -> str:
        """The path of what the user wants to restore; empty: nothing."""
        return self.restore_folder or self.restore


class BindSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Where a node listens, if others reach it at other addresses."""

    client: str
    peer: str


class Settings(SharedSettings, frozen=True, kw_only=True):
    """The settings of one node. Endpoints are ZeroMQ endpoints, ``directory`` is a path.

    With ``join``, the directory determines the incarnation, and a node without state asks to join.
    With ``discovery`` it also determines ``cluster_id``, and a node without state may create a
    cluster. Without both, the directory must belong to ``incarnation``.

    ``keys`` is the folder with the credentials of the cluster. Without them, ``client_role`` is
    the role of every client: with ``admin``, the client socket also accepts the operations of the
    administration socket.
    """

    format: int
    cluster: str
    cluster_id: str = ""
    node_id: str
    incarnation: int = 0
    run_id: str = ""
    directory: str
    client_endpoint: str
    peer_endpoint: str
    events_endpoint: str
    admin_endpoint: str
    join: JoinSettings | None = None
    discovery: DiscoverySettings | None = None
    bind: BindSettings | None = None
    keys: str = ""
    client_role: Literal["write", "admin"] = "write"


def settings_of(stored: dict[str, Any]) -> Settings:
    """Return the settings in the contents of a file.

    Raises:
        msgspec.ValidationError: a field is missing, unknown or of a wrong type.
    """
    return msgspec.convert(from_sections(stored), Settings)


def read_settings(path: str) -> Settings:
    """Read the settings of a node.

    Raises:
        SettingsError: the file is missing, unreadable or wrong.
    """
    try:
        settings = settings_of(msgspec.json.decode(Path(path).read_bytes(), type=dict))
    except OSError as error:
        raise SettingsError(f"{path}: can't be read: {error.strerror}") from None
    except msgspec.DecodeError as error:
        raise SettingsError(f"{path}: {error}") from None
    if settings.format != SETTINGS_FORMAT:
        raise SettingsError(
            f"{path}: format {settings.format} is not {SETTINGS_FORMAT}, which this version reads"
        )
    return settings


class SettingsFile:
    """Follows the settings that change without a restart.

    The file is the only way in which they arrive. So a node that was paused, joining or down
    meanwhile gets them too, and has the same after a restart.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self.is_slow_motion = Path(path).with_name(SLOW_MOTION_FILE).exists()
        self._due_ms = 0
        self._version: tuple[int, ...] = ()

    def renew(self, limits: LimitSettings, now_ms: int) -> LimitSettings:
        """Return the limits with the values of the file; unchanged if it can't be used."""
        if now_ms < self._due_ms:
            return limits
        self._due_ms = now_ms + CHECK_MS
        try:
            found = Path(self.path).stat()
            version = (found.st_ino, found.st_ctime_ns, found.st_size)
            if version == self._version:
                return limits
            stored = read_settings(self.path)
        except (OSError, SettingsError):  # It is read again at the next check.
            return limits
        self._version = version
        for name, field in LIVE_SETTINGS.items():
            if (value := getattr(stored, field)) != getattr(limits, field):
                _log.info("%s is now %s", name, value)
                limits = msgspec.structs.replace(limits, **{field: value})
        return limits


def tick_ms_of(settings: SharedSettings) -> int:
    """Return the length of a tick: a fifth of a heartbeat, but at least 1 ms."""
    return max(1, settings.heartbeat_ms // 5)


def options_of(settings: SharedSettings, *, slow_motion: bool = False) -> RaftOptions:
    """Return the options of Raft's core, in ticks.

    Early elections and transfers wait for no timeout. So in slow motion, a vote takes half of the
    shortest election timeout.
    """
    tick_ms = tick_ms_of(settings)
    election_ticks_min = settings.election_timeout_min_ms // tick_ms
    return RaftOptions(
        heartbeat_ticks=max(1, settings.heartbeat_ms // tick_ms),
        election_ticks_min=election_ticks_min,
        election_ticks_max=settings.election_timeout_max_ms // tick_ms,
        backoff_ticks_max=BACKOFF_MS_MAX // tick_ms,
        vote_delay_ticks=(election_ticks_min + 1) // 2 if slow_motion else 0,
    )


def node_info(settings: Settings, incarnation: int) -> NodeInfo:
    """Return what never changes about this process."""
    return NodeInfo(
        cluster=settings.cluster,
        cluster_id=settings.cluster_id,
        node_id=settings.node_id,
        incarnation=incarnation,
        durability=settings.durability,
        build=running_build(),
        pid=os.getpid(),
    )
