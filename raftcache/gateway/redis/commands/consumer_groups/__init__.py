"""The commands for the consumer groups of streams."""
