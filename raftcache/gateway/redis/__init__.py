"""The Redis gateway: serves Redis' protocol with the client library (docs/guides/redis.md).

``server`` accepts ``connections``. These run ``transactions`` (MULTI and EXEC), Lua ``scripts`` and
single ``commands``, whose operations the ``backend`` sends to the cluster.
"""
