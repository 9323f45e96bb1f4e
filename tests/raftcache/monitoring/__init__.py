"""Tests of raftcache.monitoring."""
