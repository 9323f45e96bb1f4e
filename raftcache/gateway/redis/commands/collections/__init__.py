"""The commands for lists, hashes, sets, sorted sets and streams, and what they share."""
