"""The private copy of the keys that scripts change, and the writes to commit afterwards."""
