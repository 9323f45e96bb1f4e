"""Blocking commands: their order, the watches that wake them, and their unacknowledged pops."""
