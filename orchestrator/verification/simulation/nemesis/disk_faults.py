"""Disk faults: calls that fail, full disks, disks that hang, damaged data, and exchanged files.

Damage to a log, including its last write, must be noticed when the node starts: it refuses, and an
operator restores the file. A node must also refuse to start with the directory of another node, or
with files of its own earlier incarnation.
"""

import errno
from functools import partial
from random import Random

from raftcache.storage.identity import IDENTITY_NAME
from raftcache.storage.wal_format import (
    decode_header,
    decode_segment_header,
    segment_number,
    written_end,
)

from ..world.disk import SECTOR_BYTES
from .injector import FaultInjector, on_node

CALLS = ("write", "sync", "create", "allocate", "rename", "sync_directory", "remove", "read")
"""File calls that may fail."""
FREE_BYTES_MAX = 16_384
POLL_US = 2_000
POWER_CUT_WITHIN_US = 2_000_000


@on_node
def fail_sync(faults: FaultInjector, random: Random, name: str) -> None:
    """Let one of the next syncs fail; the page cache then claims to be clean."""
    faults.cluster.hosts[name].disk.fail("sync", errno.EIO, after=random.randint(0, 10))


@on_node
def fail_call(faults: FaultInjector, random: Random, name: str) -> None:
    """Let one of the next calls with some name fail."""
    call = random.choice(CALLS)
    code = random.choice((errno.EIO, errno.ENOSPC))
    if call == "read" and code == errno.EIO:
        # An unreadable sector is like a damaged one: at most one node has them, and only while no
        # other node has lost data.
        others_lose = {"lose_state", "corrupt_all_snapshots"} & set(faults.cluster.profile.faults)
        if others_lose or (faults.unreadable or name) != name:
            code = errno.ENOSPC
        else:
            faults.unreadable = name
    faults.cluster.note(f"{name}: a {call} will fail with {errno.errorcode[code]}")
    faults.cluster.hosts[name].disk.fail(call, code, after=random.randint(0, 5))


@on_node
def fill_disk(faults: FaultInjector, random: Random, name: str) -> None:
    """Leave a disk little space for a while."""
    disk = faults.cluster.hosts[name].disk
    disk.capacity_bytes = disk.used_bytes + random.randint(0, FREE_BYTES_MAX)
    faults.cluster.note(f"{name}: its disk is nearly full")
    faults.at_end(random, faults.cluster.hosts[name].restore_capacity)


@on_node
def hang_disk(faults: FaultInjector, random: Random, name: str) -> None:
    """Let a disk finish nothing for a while."""
    process = faults.cluster.process(name)
    process.writer.paused = True
    faults.cluster.note(f"{name}: its disk hangs")
    faults.at_end(random, process.writer.resume)


@on_node
def corrupt_snapshot(faults: FaultInjector, random: Random, name: str) -> bool:
    """Kill a process, and damage its newest snapshot if an older one can replace it.

    The log must continue from the older one. It doesn't if it has restarted after the newest one,
    even by a write that is not synced yet, or if it was freed up to the newest one
    and a power cut then restored the older one.
    """
    if faults.cluster.profile.snapshots_kept < 2:
        return False
    process = faults.cluster.process(name)
    faults.cluster.kill(name)
    host = faults.cluster.hosts[name]
    positions = host.snapshots()
    if len(positions) < 2:
        return False
    # A kill loses nothing from the page cache, but queued writes never reach it.
    restarted = faults.cluster.checks.durable[name].restarted
    if max(restarted, process.writer.restart_under_way) > positions[-2]:
        return False
    faults.cluster.note(f"{name}: snapshot {positions[-1]} is corrupted")
    host.damage_snapshot(random)
    faults.with_older_snapshot.add(name)
    return True


def corrupt_all_snapshots(faults: FaultInjector, random: Random) -> bool:
    """Kill a process, and damage all its snapshots: another node must send a snapshot.

    Other nodes must have the lost data, so at most one node is affected at a time.
    """
    cluster = faults.cluster
    name = faults.some_node(random)
    present = cluster.checks.configuration
    voters = {voter.partition("#")[0] for voter in present.voters}
    if name not in voters or len(voters) < 3 or present.is_joint:
        return False
    if faults.lost & set(present.voters) or faults.await_snapshots():
        return False
    state = cluster.process(name).server.raft.state
    if not cluster.hosts[name].snapshots() or state.needs_snapshot:
        return False
    cluster.kill(name)
    for number in range(len(cluster.hosts[name].snapshots())):
        cluster.hosts[name].damage_snapshot(random, number)
    cluster.note(f"{name}: all its snapshots are corrupted")
    cluster.members_changed = True  # Nodes that have the lost data must take part.
    faults.with_older_snapshot.discard(name)
    faults.without_snapshots.add(name)
    return True


@on_node
def lose_sync(faults: FaultInjector, random: Random, name: str) -> None:
    """Let a sync of a node's log fail, start the node again, and then cut its power.

    The data of the failed sync is lost then, unless the start has synced it again.
    """
    cluster = faults.cluster
    host = faults.cluster.hosts[name]
    host.disk.fail("sync", errno.EIO, path="wal-", after=random.randint(0, 4))
    end_us = cluster.scheduler.now_us + POWER_CUT_WITHIN_US
    unharmed_us = random.choice((20_000, 100_000))

    def poll() -> None:
        if cluster.scheduler.now_us > end_us:
            return
        if host.is_running:
            faults.after(random.randint(0, unharmed_us), cut)
        else:
            faults.after(POLL_US, poll)

    def cut() -> None:
        if host.is_running:
            cluster.kill(name, power=True)

    faults.after(random.randint(5_000, unharmed_us), poll)


@on_node
def corrupt_log(faults: FaultInjector, random: Random, name: str) -> bool:
    """Kill a process, and damage, truncate or delete a segment of its log."""
    faults.cluster.kill(name, power=random.random() < 0.5)
    host = faults.cluster.hosts[name]
    files = host.contents()
    segments = [file for file in files if segment_number(file)]
    segment = random.choice((segments[-1], random.choice(segments)))
    content = files[segment]
    how = random.choice(("flip", "zero", "zero", "misdirect", "misdirect", "truncate", "delete"))
    if how == "truncate":
        files[segment] = content[: random.randrange(len(content))]
        _exchange(faults, name, files, f"a truncated {segment}")
        return True
    if how == "delete":
        if not _is_needed(segment, segments, files):
            return False
        del files[segment]
        _exchange(faults, name, files, f"lost {segment}")
        return True
    start, after = _damaged_sectors(random, content, how)
    before = content[start : start + len(after)]
    if after == before:
        return False
    path = f"{host.directory}/{segment}"
    faults.cluster.note(f"{name}: {path} is damaged at {start}: {how}")
    host.disk.overwrite(path, start, after)
    faults.repairs[name] = partial(host.disk.overwrite, path, start, before)
    return True


def _is_needed(segment: str, segments: list[str], files: dict[str, bytes]) -> bool:
    """Return whether a node certainly can't start without a segment."""
    if decode_header(files[segments[-1]], SECTOR_BYTES) is None:
        return False  # The newest segment may not be a part of the log yet.
    if segment != segments[0]:
        return True
    if segments[1:] and not decode_segment_header(files[segments[1]][:SECTOR_BYTES], "").last_index:
        return False  # It has only terms and votes, and the next segment repeats the last of them.
    return not any("snapshot" in file for file in files)


def _damaged_sectors(random: Random, content: bytes, how: str) -> tuple[int, bytes]:
    """Return an offset in the written part of a segment, often its last write, and new content."""
    end = written_end(content, decode_segment_header(content[:SECTOR_BYTES], "").fill)
    sectors = range(0, end, SECTOR_BYTES)
    frames = [offset for offset in sectors if decode_header(content, offset) is not None] or [0]
    if how == "misdirect":
        source = random.choice(frames)
        return random.choice(frames), content[source : source + SECTOR_BYTES]
    start = random.choice((random.choice(sectors), sectors[-1], frames[-1]))
    if how == "zero":
        return start, bytes(random.choice((SECTOR_BYTES, end - start, len(content) - start)))
    sector = bytearray(content[start : start + SECTOR_BYTES])
    sector[random.randrange(SECTOR_BYTES)] ^= 1 << random.randrange(8)
    return start, bytes(sector)


@on_node
def swap_directories(faults: FaultInjector, random: Random, name: str) -> bool:
    """Kill a process, and replace its directory with a copy of another node's."""
    others = [
        node for node in faults.cluster.names if node != name and node not in faults.misplaced
    ]
    if not others:
        return False
    other = faults.cluster.hosts[random.choice(others)]
    # A node joins anew if its directory has no identity.
    if IDENTITY_NAME not in other.files():
        return False
    faults.cluster.kill(name)
    _exchange(faults, name, other.contents(), f"the directory of {other.member.node_id}")
    return True


def restore_old_directory(faults: FaultInjector, random: Random) -> bool:
    """Kill a node that once lost its state, and restore the log from before the loss.

    The identity file stays the present one.
    """
    present = {process.name: process.server.info.incarnation for process in faults.cluster.running}
    names = [
        name
        for name, (incarnation, _) in sorted(faults.former_files.items())
        if present.get(name, incarnation) != incarnation
    ]
    if not names:
        return False
    name = random.choice(names)
    faults.cluster.kill(name)
    _, former = faults.former_files[name]
    files = {IDENTITY_NAME: faults.cluster.hosts[name].contents()[IDENTITY_NAME]}
    files |= {file: data for file, data in former.items() if segment_number(file)}
    _exchange(faults, name, files, "the log of its former incarnation")
    return True


def _exchange(faults: FaultInjector, name: str, files: dict[str, bytes], what: str) -> None:
    host = faults.cluster.hosts[name]
    host.replaced_files = host.disk.durable_names(host.directory)
    own = host.disk.replace_files(host.directory, files)
    faults.cluster.note(f"{name} has {what}")
    faults.misplaced.add(name)

    def restore() -> None:
        host.disk.replace_files(host.directory, own)
        host.replaced_files = None
        faults.misplaced.discard(name)

    faults.repairs[name] = restore
