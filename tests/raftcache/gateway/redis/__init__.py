"""Tests of the Redis gateway."""
