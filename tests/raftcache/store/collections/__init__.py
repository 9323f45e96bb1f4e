"""Tests of raftcache.store.collections."""
