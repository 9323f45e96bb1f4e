"""The speed of job systems that use the Redis gateway."""
