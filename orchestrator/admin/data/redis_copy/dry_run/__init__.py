"""The checks of a dry run, which predict how the clients of a Redis server fare with a cluster."""
