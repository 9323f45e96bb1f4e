"""The version of Raft Cache."""

__version__ = "0.3.0"
