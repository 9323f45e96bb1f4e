"""Who may connect to a node, and what the credentials of its clients allow."""
