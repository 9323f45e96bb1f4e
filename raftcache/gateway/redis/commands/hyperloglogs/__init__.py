"""HyperLogLogs: strings in the format of Redis that estimate the number of distinct elements."""
