"""The Redis gateway: serves Redis' protocol with the client library (docs/guides/redis.md).

``server`` accepts ``connections``. The dispatcher in ``commands`` turns their commands into plans,
also those of ``transactions`` and Lua ``scripts``, and the ``backend`` sends these to the cluster.
"""
