"""Tests of the health assessment."""
