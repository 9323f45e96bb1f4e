"""The replicated state machine, which executes the same commands on every server.

The state depends on the log alone: nothing here uses a clock, the environment, random numbers,
files or sockets. This file imports nothing, so a client can import ``model.commands`` without the
dependencies of a server.
"""
