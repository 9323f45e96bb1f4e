"""Creates, replaces and revokes the credentials of a cluster and of its clients."""
