"""The Redis gateway: serves Redis' protocol with the client library (docs/internals/gateways.md).

``server`` accepts ``connections``. The table in ``commands`` describes each command, ``execution``
runs it in the way that the table names, and ``backend`` sends the requests and retries them.
"""
