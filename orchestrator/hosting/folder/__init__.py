"""The folder of a cluster: its files, and the running cluster that it belongs to."""
