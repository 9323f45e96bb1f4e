"""Blocking commands: their order, the watches that wake them, and the elements that they hold."""
