"""The version of Raft Cache."""

__version__ = "0.9.0"
