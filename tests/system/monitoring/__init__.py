"""Tests of the metrics with Prometheus itself."""
