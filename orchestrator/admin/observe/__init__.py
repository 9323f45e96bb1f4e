"""What the nodes report: status, events, elections and logs."""
