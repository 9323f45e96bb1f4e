"""Recognises requests that arrive more than once.

In the order in which a request passes the checks:

1. ``raftcache.transport.repeated_messages`` drops copies in the socket during an overload.
2. ``forwarded`` drops a request of another node that the network has duplicated.
3. ``node.requests.decoder`` does not decode a large request again.
4. ``writes`` does not put a numbered write into the log again.
5. ``store.apply.exactly_once`` applies a numbered write once. The replicated state decides
   that; steps 1, 3 and 4 only save work.
"""
