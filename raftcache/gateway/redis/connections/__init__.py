"""The sockets of clients: reading, writing, backpressure and closing."""
