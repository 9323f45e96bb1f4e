"""Creates, replaces and revokes the keys of a cluster and of its clients."""
