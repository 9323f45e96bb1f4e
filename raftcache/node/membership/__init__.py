"""The members of the cluster: their endpoints, and changes of the configuration."""
