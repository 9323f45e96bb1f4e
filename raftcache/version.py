"""The version of Raft Cache."""

__version__ = "1.1.0"
