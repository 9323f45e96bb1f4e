"""Ranks keys for the LFU policies, by the hits that they are expected to bring per byte and time.

- A table of a fixed size has a count of uses and the time of the last use for each key, also for
  keys that were evicted. Counts fade. Time is counted in epochs, in each of which a fixed share of
  the keys is used.
- Keys with the same count and a similar age form a group. The rate at which the keys of each group
  are used again is measured all the time. So recency decides where it predicts the traffic and
  frequency where that does, and a part of a loop over more keys than fit stays in the cache.
- To rank by a measured hit density is the idea of LHD (Beckmann, Chen and Cidon, NSDI 2018).
"""

from bisect import bisect_right
from collections.abc import Iterable
from itertools import accumulate, pairwise
from math import exp
from mmap import MAP_PRIVATE, mmap
from sys import byteorder
from typing import Final

from raftcache.checksum import crc32
from raftcache.common.process.progress import with_progress
from raftcache.store.model.records import KeySummary

EPOCHS: Final = 16
"""How many epochs pass while as many keys are used as the cache holds."""
EPOCH_USES_MIN: Final = 16
EPOCH_MAX: Final = 2**27
"""Everything is forgotten at this epoch, so that a state fits in 32 bits."""
HALF_LIFE: Final = 32 * EPOCHS
"""After this many epochs, counts and measurements have half their weight."""

_COUNTS: Final = 16
"""A stamp is ``epoch * _COUNTS + count``, with a count from 1."""
_BURST_COUNT: Final = 4
"""Uses within one epoch raise a count to this at most."""
_AGES: Final = (0, 1, 2, 3, 4, 6, 8, 12, 16, 22, 32, 45, 64, 90, 128, 180, 256, 512, 1024)
"""The limits of the ages of groups, in epochs. Keys that are older than the last are forgotten."""
_SPANS: Final = tuple(pairwise(_AGES))
_STAMPS: Final = _AGES[-1] * _COUNTS
_GROUP_AT: Final = [
    (bisect_right(_AGES, age) - 1) * _COUNTS + count
    for age in range(_AGES[-1])
    for count in reversed(range(_COUNTS))
]
"""The group of a stamp, by its distance from the highest stamp of the present epoch."""
_NEXT_COUNT: Final = [
    min(_COUNTS - 1, round(count * 0.5 ** (age / HALF_LIFE)) + (age > 0 or count < _BURST_COUNT))
    for age, _ in _SPANS
    for count in range(_COUNTS)
]
"""The count after another use, by group."""
_BONUS: Final = EPOCHS * _COUNTS
"""The table has states: stamps plus this for each count. A new key replaces the lowest state."""
_WAYS: Final = 8
"""A bucket of the table has the checksums of this many keys, then their states: 4 bytes each."""
_TAG_BYTES: Final = 4 * _WAYS
_BUCKET_BYTES: Final = 2 * _TAG_BYTES

_ASSUMED_HITS: Final = 2.0
"""The weight of the assumed rate of a group against the measured one."""
_NEGLIGIBLE_DENSITY: Final = 0.01 / EPOCHS
"""Keys whose hits per epoch differ by less are equally good to evict."""


class HitRates:
    """Measures how often the keys of each group are used again."""

    def __init__(self) -> None:
        self.hits = [0.0] * len(_NEXT_COUNT)
        self.cohorts = [0] * _STAMPS
        """How many keys have each stamp, modulo ``_STAMPS``."""
        self.densities = [0.0] * len(_NEXT_COUNT)
        """The hits per epoch that a key of each group brings if it is kept for the best time."""
        self._waited = [0.0] * len(_NEXT_COUNT)
        """The epochs that keys have spent in each group."""
        self.unknown_hits = _ASSUMED_HITS
        """The reads of keys that are not in the table, such as those of a former leader."""
        self.unknown_keys = 0
        self._unknown_waited = _ASSUMED_HITS * EPOCHS
        self.update(0, 0.0)

    @property
    def unknown_density(self) -> float:
        """The hits per epoch of a key that is not in the table."""
        return self.unknown_hits / (self._unknown_waited + 1)

    def update(self, epoch: int, elapsed: float) -> None:
        """Calculate the densities again, ``elapsed`` epochs after the last time."""
        # The useful ones among the unknown keys soon become known, so this fades faster.
        fade = 0.5 ** (elapsed / EPOCHS)
        self.unknown_hits *= fade
        self._unknown_waited = (self._unknown_waited + elapsed * self.unknown_keys) * fade
        end = (epoch + 1) * _COUNTS % _STAMPS
        cohorts = self.cohorts[end:] + self.cohorts[:end]
        fade = 0.5 ** (elapsed / HALF_LIFE)
        for count in range(1, _COUNTS):
            by_age = cohorts[count - _COUNTS :: -_COUNTS]
            rates = []
            for position, (age, age_end) in enumerate(_SPANS):
                group = position * _COUNTS + count
                hits = self.hits[group] = self.hits[group] * fade
                waited = self._waited[group] + elapsed * sum(by_age[age:age_end])
                waited = self._waited[group] = waited * fade
                assumed = count / (2 * age + 16 * EPOCHS) / (1 + age / EPOCHS)
                rates.append((hits + _ASSUMED_HITS) / (waited + _ASSUMED_HITS / assumed))
            self.densities[count::_COUNTS] = _best_densities(rates)


def _best_densities(rates: list[float]) -> list[float]:
    """Return for each age the most hits per epoch of keeping a key up to any later age.

    ``rates`` are the hits per epoch at each age. A key that will be needed later is worth keeping
    through ages without hits.
    """
    densities = []
    later: list[tuple[float, float, float]] = []  # runs of ages; the next one is last
    for rate, (age, age_end) in zip(reversed(rates), reversed(_SPANS), strict=True):
        unused = exp(-rate * (age_end - age if age else 0.5))
        hits = 1 - unused
        time = hits / rate
        while later and later[-1][0] * time > hits * later[-1][1]:
            more_hits, more_time, still_unused = later.pop()
            hits += unused * more_hits
            time += unused * more_time
            unused *= still_unused
        later.append((hits, time, unused))
        densities.append(hits / time if time else rate)
    return densities[::-1]


class LfuEstimate:
    """Estimates how many hits keys will bring, in a table of ``size_bytes``."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        self.capacity = 0
        """About how many keys the full cache holds."""
        self._clear()

    def _clear(self) -> None:
        # Unlike a bytearray, this takes no time to create: pages are filled when they are used.
        self._table = mmap(-1, self.size_bytes, flags=MAP_PRIVATE)
        self._words = memoryview(self._table).cast("I")
        self._buckets = self.size_bytes // _BUCKET_BYTES - 1 | 1
        self._rates = HitRates()
        self._epoch = 0
        self._epoch_uses = self._unmeasured_uses = 0

    def on_uses(self, keys: list[bytes], *, are_reads: bool) -> None:
        """Record that these keys were read, or written."""
        epoch_uses = max(EPOCH_USES_MIN, self.capacity // EPOCHS)
        for start in range(0, len(keys), epoch_uses):
            uses = self._count(keys[start : start + epoch_uses], are_reads=are_reads)
            self._epoch_uses += uses
            self._unmeasured_uses += uses
            if self._epoch_uses >= epoch_uses:
                self._begin_epoch()
            if self._unmeasured_uses >= min(max(256, 4 * epoch_uses), 8192):
                self._rates.update(self._epoch, self._unmeasured_uses / epoch_uses)
                self._unmeasured_uses = 0

    def least_useful(self, sample: list[KeySummary]) -> list[KeySummary]:
        """Return the part of a sample that should be evicted, the least useful key first.

        That is at most a twelfth of its keys and bytes, or a third if they are about as useless.
        """
        _, sizes, keys = zip(*sample, strict=True)
        ranks = [density / size for density, size in zip(self._densities(keys), sizes, strict=True)]
        order = sorted(range(len(sample)), key=ranks.__getitem__)
        ends = list(accumulate(map(sizes.__getitem__, order[: len(sample) // 12])))
        least = max(1, bisect_right(ends, sum(sizes) // 12))
        rank_max = ranks[order[least - 1]] + _NEGLIGIBLE_DENSITY * len(sizes) / sum(sizes)
        most = max(least, len(sample) // 3)
        count = bisect_right(order, rank_max, least, most, key=ranks.__getitem__)
        return [sample[position] for position in order[:count]]

    def _begin_epoch(self) -> None:
        self._epoch += 1
        self._epoch_uses = 0
        start = self._epoch * _COUNTS % _STAMPS
        self._rates.cohorts[start : start + _COUNTS] = [0] * _COUNTS
        if self._epoch >= EPOCH_MAX:
            self._clear()

    def _count(self, keys: list[bytes], *, are_reads: bool) -> int:
        """Count a use of each key; return how many were not used in this epoch before."""
        find = self._table.find
        words = self._words
        buckets = self._buckets
        hits = self._rates.hits
        cohorts = self._rates.cohorts
        now = self._epoch * _COUNTS
        highest = now + _COUNTS - 1
        repeated = 0
        unknown = 0
        first_count = 2 if are_reads else 1  # A key that is read was written before.
        for code in map(crc32, with_progress(keys)):
            start = code % buckets * _BUCKET_BYTES
            slot = (find(code.to_bytes(4, byteorder), start, start + _TAG_BYTES) >> 2) + _WAYS
            is_known = slot >= _WAYS
            if not is_known:
                unknown += 1
                slot = (start >> 2) + _WAYS
                if words[slot]:
                    states = words[slot : slot + _WAYS].tolist()
                    slot += states.index(min(states))
                words[slot - _WAYS] = code
            count = first_count
            state = words[slot]
            stamp = state - state % _COUNTS * _BONUS
            if state and highest - stamp < _STAMPS:
                cohorts[stamp % _STAMPS] -= 1
                if is_known:
                    group = _GROUP_AT[highest - stamp]
                    hits[group] += 1
                    count = _NEXT_COUNT[group]
                    repeated += stamp >= now
            cohorts[(now + count) % _STAMPS] += 1
            words[slot] = now + count + count * _BONUS
        if are_reads:
            self._rates.unknown_hits += unknown
        return len(keys) - repeated

    def _densities(self, keys: Iterable[bytes]) -> list[float]:
        """Return the expected hits per epoch of each key."""
        find = self._table.find
        words = self._words
        buckets = self._buckets
        by_group = self._rates.densities
        highest = (self._epoch + 1) * _COUNTS - 1
        # A key that was not read since the table was created is no better than one that was.
        read_first = by_group[_GROUP_AT[highest - 2]] if highest < _STAMPS else 0.0
        unknown = min(self._rates.unknown_density, 0.9 * read_first)
        densities = []
        for code in map(crc32, keys):
            start = code % buckets * _BUCKET_BYTES
            position = find(code.to_bytes(4, byteorder), start, start + _TAG_BYTES)
            if position < 0:
                densities.append(unknown)
                continue
            state = words[(position >> 2) + _WAYS]
            distance = highest - state + state % _COUNTS * _BONUS
            densities.append(by_group[_GROUP_AT[distance]] if distance < _STAMPS else 0.0)
        self._rates.unknown_keys = self.capacity * densities.count(unknown) // len(densities)
        return densities
