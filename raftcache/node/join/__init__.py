"""How a node without state becomes a member.

``procedure`` has the steps: ``discovery`` finds or creates the cluster, and ``joiner`` asks its
leader for admission. The members' side is ``membership.changes``, and the messages are in
``raftcache.protocol.join``.
"""
