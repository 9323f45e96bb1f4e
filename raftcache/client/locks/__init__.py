"""Locks, semaphores and elections. ``lease_queue`` implements them once, for both clients."""
