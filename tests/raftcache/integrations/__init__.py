"""Tests of the cache backends for web frameworks."""
