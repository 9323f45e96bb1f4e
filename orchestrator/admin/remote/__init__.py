"""Commands for clusters that are known by the endpoints of their nodes."""
