"""`chaos play`: runs a scenario on a running cluster, which has other data, clients and faults."""
