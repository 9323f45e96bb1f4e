"""Addresses and socket options that nodes, clients and gateways share."""
