"""``raftcache node``: a node that runs on its own, on any host."""
