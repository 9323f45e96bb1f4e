"""Lets a node process without state join its cluster, before its server starts."""

import logging
import time
from collections.abc import Callable
from contextlib import closing
from random import SystemRandom
from typing import Final, NamedTuple

import msgspec

from raftcache.common.system.parent_watch import ParentWatch
from raftcache.node.full_disk import open_with_space
from raftcache.node.interfaces import OpenedState
from raftcache.node.monitoring.events import EventBridge
from raftcache.node.settings_file import DiscoverySettings, Settings, node_info, tick_ms_of
from raftcache.node.startup import (
    DataDirectory,
    identity_of,
    open_data_directory,
    start_incarnation,
)
from raftcache.protocol.join import JoinAnswer
from raftcache.raft.configuration import server_id_of
from raftcache.storage.claim import take_claim
from raftcache.storage.clock_file import write_first_record
from raftcache.storage.directory import bootstrap
from raftcache.storage.origin import EMPTY, draw_cluster_id, read_source
from raftcache.storage.restore import RestoredSnapshot
from raftcache.storage.snapshot_export import read_export
from raftcache.storage.snapshot_file import SnapshotReader

from .discovery import Discovery
from .joiner import Joiner, draw_claim
from .without_state import JoinTarget, NodeWithoutState

PROGRESS_SECONDS: Final = 2.0

_log = logging.getLogger("raftcache.node")


class JoinDependencies(NamedTuple):
    """What a node that joins needs from its process."""

    run: Callable[[NodeWithoutState], bool]
    """Runs the loop until the node is finished; returns whether a signal has stopped it."""
    events: EventBridge
    parent: ParentWatch


def join_cluster(
    settings: Settings, home: DataDirectory, why: str, process: JoinDependencies
) -> tuple[Settings, OpenedState] | None:
    """Wait until a node without state is a member; return its settings and its new state.

    None: the node was asked to stop.

    Raises:
        StorageError: the directory can't be used, or the snapshot to restore can't.
    """
    asked = settings.join or settings.discovery
    assert asked is not None, "a node that can't ask does not start without state"
    target = JoinTarget(why, asked.peers, settings.peer_endpoint, settings.client_endpoint)
    while True:
        try:
            return _join_one(settings, home, target, process)
        except _MembersGone:
            _log.warning("no member of the cluster answers any more: looking for a cluster again")


class _MembersGone(Exception):  # noqa: N818 - named for the fact
    """The cluster that a node wanted to join has gone, for example to be replaced by a new one."""


def _join_one(
    settings: Settings, home: DataDirectory, target: JoinTarget, process: JoinDependencies
) -> tuple[Settings, OpenedState] | None:
    target = target._replace(claim=draw_claim(SystemRandom()))
    if not settings.cluster_id:
        discovery = settings.discovery
        is_kept = home.durability != "memory"
        assert discovery is not None, "other nodes know their cluster"
        claim, lock = take_claim(home.files, home.directory, target.claim, is_kept=is_kept)
        target = target._replace(why="its directory is empty", claim=claim)
        try:
            seed = read_export(discovery.restore) if discovery.restore else None
            found = _discover(settings, discovery, target, process)
        finally:
            home.files.close(lock)
        if found is None:
            return None
        settings = msgspec.structs.replace(settings, cluster_id=found.cluster_id)
        home = home._replace(cluster_id=found.cluster_id)
        is_own = found.source == server_id_of(settings.node_id, 0)
        if seed is not None and is_own:
            return settings, _restore(home, found, _prepare(discovery, seed, process.parent))
        if seed is not None:
            seed.close()
        if found.verdict == "granted":
            return settings, _start(home, found, process.parent)
        assert found.configuration is not None, "a member always sends it"
        target = target._replace(known=(found.index, found.configuration), may_leave=True)
    joiner = Joiner(
        info=node_info(settings, 0),
        target=target,
        tick_ms=tick_ms_of(settings),
        limits=settings,
        events=process.events,
    )
    if process.run(joiner):
        return None
    if joiner.granted is None:
        raise _MembersGone
    return settings, _start(home, joiner.granted, process.parent)


def _start(home: DataDirectory, granted: JoinAnswer, parent: ParentWatch) -> OpenedState:
    """Begin the granted incarnation as soon as the disk has space for it."""
    return open_with_space(lambda home: start_incarnation(home, granted), home, parent)


def _discover(
    settings: Settings, wanted: DiscoverySettings, target: JoinTarget, process: JoinDependencies
) -> JoinAnswer | None:
    """Find the cluster of this node, or create it. None: the node was asked to stop."""
    origin = read_source(wanted.restore_source).origin if wanted.restore else EMPTY
    discovery = Discovery(
        info=node_info(settings, 0),
        target=target,
        expect=wanted.expect,
        new_cluster_id=draw_cluster_id(SystemRandom(), origin),
        restores=bool(wanted.restore),
        tick_ms=tick_ms_of(settings),
        limits=settings,
        events=process.events,
    )
    return None if process.run(discovery) else discovery.found


def _prepare(
    wanted: DiscoverySettings, saved: SnapshotReader, parent: ParentWatch
) -> RestoredSnapshot:
    """Make the first snapshot of the cluster. The other nodes get it from this node."""
    logged = time.monotonic()

    def on_progress(what: str, share: float) -> None:
        nonlocal logged
        if time.monotonic() >= logged + PROGRESS_SECONDS:
            logged = time.monotonic()
            parent.check()
            _log.info("%s: %d %%", what, 100 * share)

    with closing(saved):
        seed = RestoredSnapshot(saved, keep_ttl=wanted.keep_ttl, on_progress=on_progress)
    for warning in seed.warnings:
        _log.warning("%s", warning)
    _log.info(
        "restoring %s without %d expired keys and %d that were bound to sessions; the next change "
        "gets revision %d",
        *(saved.path, seed.expired_keys, seed.bound_keys, seed.meta.store_rev + 1),
    )
    return seed


def _restore(home: DataDirectory, created: JoinAnswer, seed: RestoredSnapshot) -> OpenedState:
    """Begin the log of a new cluster with a snapshot."""
    identity = identity_of(home, created)
    try:
        bootstrap(
            home.directory, identity, segment_bytes=home.segment_bytes, files=home.files, seed=seed
        )
        write_first_record(home.files, home.directory, identity, seed.clock)
    finally:
        seed.free()
    return open_data_directory(home._replace(incarnation=created.incarnation))
