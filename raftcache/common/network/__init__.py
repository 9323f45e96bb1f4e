"""Resolves addresses, and observes the connections of ZeroMQ sockets."""
