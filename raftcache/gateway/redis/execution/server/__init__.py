"""The commands that read or change the state of a connection or of the gateway."""
