"""Large transactions with real nodes and gateways."""
