"""Mistakes with watches: missing, repeated, wrong or late events."""

from ..bug import Edit, bug

_FEED = "raftcache.store.apply.watch_events"
_KEYSPACE = "raftcache.store.state.keyspace:Keyspace"
_WATCHES = "raftcache.node.requests.watches:Watches"

WATCH_BUGS = (
    bug(
        "leaves out the revision at which an answer ends",
        "a watch is told of every change",
        Edit(
            f"{_FEED}:_cut",
            "return WatchResult(events, rev, prev, used)",
            "return WatchResult(events, rev + 1, prev, used)",
        ),
        world="small_limits",
    ),
    bug(
        "tells the last revision of an answer again in the next",
        "a watch is told of every change once",
        Edit(
            f"{_FEED}:_cut",
            "return WatchResult(events, rev, prev, used)",
            "return WatchResult(events, events[-1].rev, prev, used)",
        ),
        world="small_limits",
    ),
    bug(
        "ends an answer in the middle of a revision",
        "a revision is told as a whole",
        Edit(
            f"{_FEED}:_cut",
            "for rev, applied in groupby(found, key=_revision):",
            "for (rev, _), applied in groupby(found, key=lambda one: (one[0].rev, one[0].key)):",
        ),
        world="small_limits",
    ),
    bug(
        "keeps half of a revision in mind",
        "the past is forgotten by whole revisions",
        Edit("raftcache.store.state.history:History.forget", "step.rev <= oldest", "False"),
    ),
    bug(
        "passes over in silence what is no longer kept",
        "who can't be told of everything is told that",
        Edit(f"{_FEED}:EventFeed.past", "if from_rev < self.oldest:", "if False:"),
    ),
    bug(
        "tells of a large entry only what the past has room for",
        "who has followed so far misses nothing",
        Edit(
            f"{_FEED}:EventFeed.take_new_changes",
            "return fresh",
            "return [change for change in fresh if change.rev >= self.oldest]",
        ),
        world="small_limits",
    ),
    bug(
        "shows of every change the value of today",
        "an event tells what the change has put there",
        Edit(f"{_FEED}:EventFeed.events_for", "after_of[key] = change.before", "pass"),
    ),
    bug(
        "tells that a key was deleted whose time was up",
        "an event tells why a key went",
        Edit(
            f"{_KEYSPACE}.expire",
            "EXPIRE",
            "DELETE",
        ),
    ),
    bug(
        "tells that a key was deleted that went with its session",
        "an event tells why a key went",
        Edit(
            "raftcache.store.apply.exactly_once:_remove_ephemeral",
            "keyspace.remove(key, before, kind)",
            "keyspace.remove(key, before)",
        ),
        world="small_limits",
    ),
    bug(
        "tells that a key was deleted that went to make room",
        "an event tells why a key went",
        Edit(
            "raftcache.store.apply.writes:evict_all",
            "keyspace.remove_each(keys, EVICT)",
            "keyspace.remove_each(keys, 2)",
        ),
        world="full_cache",
    ),
    bug(
        "tells changes whose kind nobody knows",
        "what was changed before the cluster was raised is not told",
        Edit(
            f"{_KEYSPACE}.raise_version",
            "if self.command_version < CHANGE_KINDS_VERSION <= version:",
            "if False:",
        ),
    ),
    bug(
        "skips what a snapshot has brought",
        "what was missed is told from the restored past",
        Edit(f"{_WATCHES}._on_other_store", "if waiting.group is not None:", "if False:"),
    ),
    bug(
        "watches on a state that a snapshot has replaced",
        "a watch is told what its node applies",
        Edit(f"{_WATCHES}._on_other_store", "self._feed = store.feed", "pass"),
    ),
    bug(
        "sends a watch on behind what it was not told of",
        "`next_rev` is the first revision that was not told",
        Edit(
            f"{_WATCHES}._next_rev",
            "return waiting.from_rev if waiting.group is None else self._seen_rev + 1",
            "return self._seen_rev + 1",
        ),
    ),
    bug(
        "does not tell a prefix of the key that is just as long",
        "a prefix begins itself",
        Edit(f"{_WATCHES}._match", "if length > len(key):", "if length >= len(key):"),
    ),
    bug(
        "lets a watch sleep through the revision that it waits for",
        "a watch begins with the revision that it asks for",
        Edit(f"{_WATCHES}._make_ahead_due", "ahead[0][0] <= store_rev", "ahead[0][0] < store_rev"),
    ),
    bug(
        "lets any number of watches wait",
        "every queue has a bound",
        Edit(f"{_WATCHES}.add", "len(self._waiting) >= WATCHES_MAX", "False"),
        world="small_limits",
    ),
    bug(
        "tells all watches in one turn, however many",
        "what one turn does is bounded",
        Edit(f"{_WATCHES}._check_due", "if left <= 0:", "if False:"),
        world="small_limits",
    ),
)
