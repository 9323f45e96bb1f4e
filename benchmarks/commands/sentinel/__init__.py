"""What a failover loses, with this cache and with Redis and Sentinel."""
