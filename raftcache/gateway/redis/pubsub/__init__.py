"""Delivers published messages to subscribers."""
