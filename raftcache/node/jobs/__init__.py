"""What a node reports about the job systems that use the Redis gateway."""
