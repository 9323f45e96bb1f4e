"""Tests of the simulator with gateways."""
