"""Sends requests to the nodes, and owns batching, deadlines and retries."""
