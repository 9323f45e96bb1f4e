"""The shipped Redis gateway and its client, in front of the simulated nodes.

- ``event_loop``, ``node_connection``, ``client_socket``: what a gateway gets instead of a kernel.
- ``replacements``: puts these, the clocks and randomness into the product during a run.
- ``gateway``: the processes of a gateway.
- ``redis_client``, ``cache_clients``, ``job_clients``: the load.
- ``faults``, ``aims``: what goes wrong, and when.
- ``observer``, ``job_verdict``: what became of each job, and whether that is allowed.
- ``order_verdict``: whether the writes of cache clients kept their order.
- ``gateway_run``: all of this in one run.
"""
