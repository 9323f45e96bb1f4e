"""The speed of the Redis gateway, measured with redis-benchmark."""
