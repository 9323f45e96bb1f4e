"""Recognises requests that arrive more than once."""
