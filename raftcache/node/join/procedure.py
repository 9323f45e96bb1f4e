"""Lets a node process without state join its cluster, before its server starts."""

import logging
import time
from collections.abc import Callable
from contextlib import closing
from random import SystemRandom
from typing import Final, NamedTuple

import msgspec

from ...process.parent_watch import ParentWatch
from ...protocol.join import JoinAnswer
from ...raft.configuration import server_id_of
from ...storage.claim import take_claim
from ...storage.directory import bootstrap
from ...storage.identity import Identity
from ...storage.restore import RestoredSnapshot
from ...storage.snapshot_export import read_export
from ...storage.snapshot_file import SnapshotReader
from ..monitoring.events import EventSink
from ..settings_file import Settings, node_info, tick_ms_of
from ..startup import DataDirectory, OpenedState, open_data_directory, start_incarnation
from .discovery import Discovery, DiscoveryTarget
from .joiner import Joiner, JoinTarget, draw_claim
from .without_state import NodeWithoutState

PROGRESS_SECONDS: Final = 2.0

_log = logging.getLogger("raftcache.node")


class JoinDependencies(NamedTuple):
    """What a node that joins needs from its process."""

    run: Callable[[NodeWithoutState], bool]
    """Runs the loop until the node is finished; returns whether a signal has stopped it."""
    publish: EventSink
    parent: ParentWatch


def join_cluster(
    settings: Settings, home: DataDirectory, why: str, process: JoinDependencies
) -> tuple[Settings, OpenedState] | None:
    """Wait until a node without state is a member; return its settings and its new state.

    None: the node was asked to stop.

    Raises:
        StorageError: the directory can't be used, or the snapshot to restore can't.
    """
    while True:
        try:
            return _join_one(settings, home, why, process)
        except _MembersGone:
            _log.warning("no member of the cluster answers any more: looking for a cluster again")


class _MembersGone(Exception):  # noqa: N818 - named for the fact
    """The cluster that a node wanted to join has gone, for example to be replaced by a new one."""


def _join_one(
    settings: Settings, home: DataDirectory, why: str, process: JoinDependencies
) -> tuple[Settings, OpenedState] | None:
    target = JoinTarget(why, *_whom_to_ask(settings))
    if not settings.cluster_id:
        target = target._replace(why="its directory is empty")
        claim, lock = take_claim(
            home.files,
            home.directory,
            draw_claim(SystemRandom()),
            is_kept=home.durability != "memory",
        )
        try:
            seed = _open_seed(settings)
            found = _discover(settings, target, claim, process)
        finally:
            home.files.close(lock)
        if found is None:
            return None
        settings = msgspec.structs.replace(settings, cluster_id=found.cluster_id)
        home = home._replace(cluster_id=found.cluster_id)
        is_own = found.source == server_id_of(settings.node_id, 0)
        if seed is not None and is_own:
            return settings, _restore(home, found, _prepare(settings, seed, process.parent))
        if seed is not None:
            _log.warning("there is a cluster, so the snapshot is not restored")
        if found.verdict == "granted":
            return settings, start_incarnation(home, found)
        assert found.configuration is not None, "a member always sends it"
        known = (found.index, found.configuration)
        target = target._replace(claim=claim, known=known, may_leave=True)
    joiner = Joiner(
        info=node_info(settings, 0),
        target=target,
        tick_ms=tick_ms_of(settings),
        limits=settings,
        random=SystemRandom(),
        publish=process.publish,
    )
    if process.run(joiner):
        return None
    if joiner.granted is None:
        raise _MembersGone
    return settings, start_incarnation(home, joiner.granted)


def _whom_to_ask(settings: Settings) -> tuple[list[str], str, str]:
    """Return the endpoints of the peers, and those of this node."""
    asked = settings.join or settings.discovery
    assert asked is not None, "a node that can't ask does not start without state"
    return asked.peers, settings.peer_endpoint, settings.client_endpoint


def _discover(
    settings: Settings, target: JoinTarget, claim: str, process: JoinDependencies
) -> JoinAnswer | None:
    """Find the cluster of this node, or create it. None: the node was asked to stop."""
    assert settings.discovery is not None, "other nodes know their cluster"
    discovery = Discovery(
        info=node_info(settings, 0),
        target=DiscoveryTarget(
            why=target.why,
            addresses=target.peers,
            expect=settings.discovery.expect,
            peer_endpoint=target.peer_endpoint,
            client_endpoint=target.client_endpoint,
            claim=claim,
            new_cluster_id=draw_claim(SystemRandom()),
            restores=bool(settings.discovery.restore),
        ),
        tick_ms=tick_ms_of(settings),
        limits=settings,
        publish=process.publish,
    )
    return None if process.run(discovery) else discovery.found


def _open_seed(settings: Settings) -> SnapshotReader | None:
    restore = settings.discovery.restore if settings.discovery is not None else ""
    return read_export(restore) if restore else None


def _prepare(settings: Settings, saved: SnapshotReader, parent: ParentWatch) -> RestoredSnapshot:
    """Make the first snapshot of the cluster. The other nodes get it from this one."""
    assert settings.discovery is not None, "it names the snapshot"
    logged = time.monotonic()

    def on_progress(what: str, share: float) -> None:
        nonlocal logged
        if time.monotonic() >= logged + PROGRESS_SECONDS:
            logged = time.monotonic()
            parent.check()
            _log.info("%s: %d %%", what, 100 * share)

    with closing(saved):
        seed = RestoredSnapshot(
            saved, keep_ttl=settings.discovery.keep_ttl, on_progress=on_progress
        )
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
    assert created.configuration is not None, "this node has created it"
    identity = Identity(
        cluster_id=home.cluster_id,
        node_id=home.node_id,
        incarnation=created.incarnation,
        configuration=created.configuration,
        durability=home.durability,
    )
    try:
        bootstrap(
            home.directory,
            identity,
            segment_bytes=home.segment_bytes,
            files=home.files,
            seed=seed,
        )
    finally:
        seed.free()
    return open_data_directory(home._replace(incarnation=created.incarnation))
