"""Lists, hashes, sets, sorted sets and streams as immutable values (docs/internals/store.md).

Nothing here knows about keys or revisions. :func:`.execute.execute` applies an action to a value
and returns another value, which shares all pages that the action has not changed.
"""
