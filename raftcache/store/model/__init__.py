"""The commands, results and records, whose formats are released."""
