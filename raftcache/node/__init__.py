"""A node process: Raft, the state machine and the requests of clients.

``server`` and the parts that it uses run without I/O and clock, in a process as well as in a
simulation. ``main`` and ``loop`` connect them to sockets, threads and clocks.
"""
