"""Tests of raftcache.common."""
