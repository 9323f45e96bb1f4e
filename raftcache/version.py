"""The version of Raft Cache."""

__version__ = "0.4.0"
