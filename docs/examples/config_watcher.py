"""Follow settings in the cache: print all of them whenever one has changed.

    bin/cluster up
    .venv/bin/python docs/examples/config_watcher.py &
    bin/cluster set config/colour blue

No change is missed, also during a failover: a watch continues after the last revision that it has
returned, at any node.
"""

import json
import signal
import sys
from collections.abc import Callable
from typing import NoReturn

from raftcache import Client
from raftcache.client import Compacted

Settings = dict[str, str]


def follow(config: Client[str], on_change: Callable[[Settings], None]) -> NoReturn:
    """Call ``on_change`` with all settings, now and after each change."""
    while True:
        try:
            settings, revision = read_all(config)
            on_change(settings)
            # Begin after the revision of the read, so that no change is missed in between.
            with config.watch(prefix="", from_rev=revision + 1) as changes:
                for change in changes:
                    if change.value is None:  # deleted, expired
                        settings.pop(change.key.decode(), None)
                    else:
                        settings[change.key.decode()] = change.value
                    if change.is_last:  # never show a part of a transaction
                        on_change(settings)
        except Compacted:
            pass  # The changes since then are no longer kept: read everything again.


def read_all(config: Client[str]) -> tuple[Settings, int]:
    """Return all settings as of one revision, and that revision."""
    page = config.range("")
    items = list(page.items)
    while page.more:  # a page has up to 1,000 keys or 1 MiB
        page = config.range("", after=items[-1].key, at_rev=page.at_rev)
        items += page.items
    return {key.decode(): value for key, value in items}, page.at_rev


def main() -> int:
    """Print the settings until interrupted."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Client.local() as cache:
        config = cache.namespace("config/", codec="str")
        try:
            follow(config, lambda found: print(json.dumps(found, sort_keys=True), flush=True))
        except KeyboardInterrupt:
            return 0


if __name__ == "__main__":
    sys.exit(main())
