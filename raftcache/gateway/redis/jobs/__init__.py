"""Recognizes and counts the workers of job databases."""
