"""Administers any cluster through the sockets of its nodes: status, data, members and faults."""
