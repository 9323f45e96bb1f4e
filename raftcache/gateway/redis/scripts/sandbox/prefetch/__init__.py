"""Fetches the keys that scripts read, and predicts the keys that they will read next."""
