"""The version of Raft Cache."""

__version__ = "0.7.0"
