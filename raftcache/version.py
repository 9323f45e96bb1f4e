"""The version of Raft Cache."""

__version__ = "0.6.0"
