"""Tests of the judgement of a cluster."""
