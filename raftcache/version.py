"""The version of Raft Cache."""

__version__ = "2.0.0"
