"""Dispatches and executes the commands of a connection, including pipelines and ``MULTI``.

Each command's row in the command table selects how the command is executed.
"""
