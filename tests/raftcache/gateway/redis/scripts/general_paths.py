"""Switches off the fast paths of a Lua process, which imports this module when it starts."""

import math

from raftcache.gateway.redis.scripts.sandbox.prefetch import key_templates, read_ahead
from raftcache.gateway.redis.scripts.sandbox.reconnaissance import reconnaissance
from raftcache.gateway.redis.scripts.sandbox.scratch import combined, partial_copies, scratch


def nothing(*_):
    return []


def unchanged(first, *_):
    return first


REPLACEMENTS = [
    (reconnaissance, "MISSES_MIN", math.inf),
    (key_templates.KeyTemplates, "reads_with", nothing),
    (key_templates.KeyTemplates, "members_like", nothing),
    (read_ahead.KeyPatterns, "keys_like", nothing),
    (read_ahead.KeyPatterns, "ids_around", nothing),
    (read_ahead.Neighbours, "listing_from", nothing),
    (partial_copies, "AHEAD_PAGES_MAX", 0),
    (partial_copies, "_first_gaps", nothing),
    (scratch, "_names_one_key", lambda _: False),
    (scratch, "merged", unchanged),
    (scratch, "as_removal_by_rank", unchanged),
    (combined, "_are_alike", lambda *_: False),
    (combined, "_is_plain_expiry", lambda _: False),
]


def switch_off_fast_paths():
    for owner, name, replacement in REPLACEMENTS:
        assert hasattr(owner, name), name
        setattr(owner, name, replacement)
