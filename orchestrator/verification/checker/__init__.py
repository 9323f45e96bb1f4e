"""Checks recorded histories: is the store linearizable, and did it keep its other promises?

- ``history``: the file format of recorded operations.
- ``model``: the sequential specification of one key.
- ``simplify``: rewrites copies, deadlines and groups as simpler operations.
- ``projection``, ``expiry``: splits a history by key, and adds expiry as possible deletes.
- ``moves``, ``search``: the search for a linearization.
- ``linearizability``: the verdict for each key and for the history.
- ``revisions``: checks across keys, by revisions.
- ``marks``: checks that marks end with a change, and only then.
- ``job_claims``: the model of ``claim_job``.
- ``explain``: the smallest contradiction, in a sentence.
- ``summary``: statistics of the writes.
- ``check``: all of this in one call.
- ``near_cache``: the weaker guarantees of near caches.
- ``work_queue``: what became of the jobs of a work queue.
- ``redis_jobs``: what became of elements and messages that were sent through Redis gateways.
- ``large_transactions``: whether their large transactions were applied once or not at all.
- ``consumer_group``: what became of the entries of a stream that a consumer group has read.
- ``collection_model``, ``collection_search``: lists, hashes, sets and sorted sets.

Nothing here imports ``raftcache``: a checker that shared code with the product would share its
bugs.
"""
