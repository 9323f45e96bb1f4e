"""Adjusts the limit of open files to the number of connections that a gateway admits."""

import logging
import resource

import msgspec

from raftcache.common.system.resources import raise_file_limit

from .settings import Settings, SettingsError

OWN_FILE_DESCRIPTORS = 300
"""File descriptors reserved for nodes, script processes and unfinished TLS handshakes."""

_log = logging.getLogger("raftcache.gateway")


def within_file_limit(settings: Settings) -> Settings:
    """Raise the limit of open files. If that is not enough, admit fewer connections."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _files_needed(settings)
    while hard != resource.RLIM_INFINITY and _files_needed(settings) > hard:
        if settings.connections == 1:
            raise SettingsError(f"{hard} open files are too few: raise the limit with `ulimit -Hn`")
        fewer = min(settings.connections - 1, hard)
        settings = msgspec.structs.replace(settings, connections=fewer)
    if (needed := _files_needed(settings)) < wanted:
        message = "only %d connections are admitted: limits.clients needs `ulimit -Hn %d`"
        _log.warning(message, settings.connections, wanted)
    raise_file_limit(needed)
    return settings


def _files_needed(settings: Settings) -> int:
    http = 0 if settings.port is None else settings.http_connections
    return OWN_FILE_DESCRIPTORS + http + (settings.connections if settings.redis else 0)
