"""What a node records about itself: events and metrics."""
