"""The data structures of the store: keys, deadlines, history, sessions and indexes."""
