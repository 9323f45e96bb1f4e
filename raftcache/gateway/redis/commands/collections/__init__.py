"""The commands for lists, hashes, sets and sorted sets, and what they share."""
