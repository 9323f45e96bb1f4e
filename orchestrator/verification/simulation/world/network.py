"""The links between nodes: delay, loss, duplicates, reordering, and cuts in one direction.

A link keeps frames in order, as a connection does, unless the profile says otherwise. A frame is
lost or delivered as a whole. Any frame may arrive twice, though only Raft's messages are idempotent
by design.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import product
from random import Random
from typing import TypeAlias

from ..profile import Profile
from .scheduler import Scheduler, Trace

Links: TypeAlias = set[tuple[str, str]]
"""Directed links between nodes, by their names."""


@dataclass(eq=False)
class Network:
    """Sends frames between nodes, by their names.

    Args:
        scheduler: the virtual time.
        seed: determines delays and faults, separately for each link.
        profile: their probabilities.
        record: records what arrives and what is lost.
        deliver: called with a frame that arrives (source, target, data).
    """

    scheduler: Scheduler
    seed: str
    profile: Profile
    record: Trace
    deliver: Callable[[str, str, bytes], None]
    cuts: Links = field(default_factory=set)
    blocks: Callable[[str, str, bytes], bool] | None = None
    """Selects frames (source, target, data) to lose."""
    delays: Callable[[str, bytes], int] | None = None
    """Returns an additional delay of a frame (target, data), in microseconds."""
    on_cuts: Callable[[], None] = lambda: None
    """Called when links were cut or restored."""
    _randoms: dict[tuple[str, str, bool], Random] = field(default_factory=dict)
    _last_us: dict[tuple[str, str, bool], int] = field(default_factory=dict)

    def send(self, source: str, target: str, data: bytes, *, bulk: bool = False) -> None:
        """Send a frame, which may be delayed or lost.

        ``bulk`` frames have a connection of their own, so they keep their order only among
        themselves.
        """
        link = (source, target, bulk)
        profile = self.profile
        random = self._randoms.get(link)
        if random is None:
            random = self._randoms[link] = Random(f"{self.seed}/{source}>{target}/{bulk}")
        loss = profile.loss + profile.bulk_loss if bulk else profile.loss
        is_lost = self.blocks is not None and self.blocks(source, target, data)
        if (source, target) in self.cuts or is_lost:
            return
        if loss and random.randrange(1000) < loss:
            self.record.faults["loss"] += 1
            return
        now_us = self.scheduler.now_us
        due_us = now_us + random.randint(*profile.delay_us)
        delayed_us = 0 if self.delays is None else self.delays(target, data)
        if delayed_us:
            self.record.faults["delay"] += 1
            due_us += delayed_us
        elif profile.reorder and random.randrange(1000) < profile.reorder:
            self.record.faults["reorder"] += 1
            due_us += random.randint(0, profile.late_us)
        else:
            due_us = max(due_us, self._last_us.get(link, 0))
            self._last_us[link] = due_us
        self._arrive(due_us - now_us, source, target, data)
        if profile.duplicate and random.randrange(1000) < profile.duplicate:
            self.record.faults["duplicate"] += 1
            late_us = random.randint(0, profile.late_us)
            self._arrive(due_us - now_us + late_us, source, target, data)

    def cut(self, links: Links) -> Links:
        """Cut these links; return the newly cut links. Frames on their way are lost too."""
        new = links - self.cuts
        self.cuts |= new
        self.on_cuts()
        return new

    def restore(self, links: Links) -> None:
        """Restore these links."""
        self.cuts -= links
        self.on_cuts()

    def heal(self) -> None:
        """Restore all links."""
        self.restore(set(self.cuts))
        self.blocks = self.delays = None

    def _arrive(self, delay_us: int, source: str, target: str, data: bytes) -> None:
        def arrive() -> None:
            if (source, target) not in self.cuts:
                self.deliver(source, target, data)

        self.scheduler.after(delay_us, arrive)


def links_between(sources: list[str], targets: list[str], *, both_ways: bool = False) -> Links:
    """Return the links from each source to each target."""
    links = set(product(sources, targets))
    return links | set(product(targets, sources)) if both_ways else links


def isolated(names: list[str]) -> Links:
    """Return the links between the first node and all others."""
    return links_between(names[:1], names[1:], both_ways=True)
