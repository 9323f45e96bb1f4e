"""Delivers published messages to subscribers, and counts the subscribers of all gateways."""
