"""The formats of keys, files and replies that several programs read."""
