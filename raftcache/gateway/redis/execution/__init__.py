"""Executes the commands of a connection in the way that the command table names."""
