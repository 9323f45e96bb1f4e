"""What the nodes report: status, events and elections."""
