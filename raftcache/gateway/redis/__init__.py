"""The Redis gateway: serves Redis' protocol with the client library (docs/redis.md)."""
