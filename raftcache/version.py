"""The version of Raft Cache."""

__version__ = "0.2.0"
