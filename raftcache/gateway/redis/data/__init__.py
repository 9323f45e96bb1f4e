"""The commands for strings, keys, expiry and transactions, as operations of the store."""
