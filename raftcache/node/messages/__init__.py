"""What a node receives and sends: waiting requests, replies, and frames for its peers."""
