"""Tests of the reports of recorded runs."""
