"""Write a key, kill the leader, read the key back, and restart the node, in a temporary cluster.

    .venv/bin/python docs/examples/failover.py

In a new clone, `bin/cluster --help` creates `.venv`. `Cluster.at()` would use your own cluster.
"""

from raftcache_orchestrator import temporary_cluster

with temporary_cluster(nodes=3) as cluster:
    cache = cluster.client(timeout=30)
    cache.set("greeting", "hello")
    print(f"{cluster.leader} leads, and has stored the greeting")

    failover = cluster.kill("leader")
    print(f"killed {failover.old_leader}; {failover.leader} leads term {failover.term}")
    print(f"read back: {cache['greeting'].decode()}")

    for node in cluster.start():
        print(f"restarted {node}, which has caught up")
