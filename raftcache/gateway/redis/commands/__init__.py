"""The commands for strings, keys and expiry, as operations of the store."""
