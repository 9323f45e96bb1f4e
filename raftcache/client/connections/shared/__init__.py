"""What the connections of both clients share: sockets, sessions and threads."""
