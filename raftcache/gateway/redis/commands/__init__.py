"""Describes commands: their arguments, operations and replies. Nothing here sends a request."""
