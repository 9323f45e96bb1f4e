"""`bin/cluster demo`: a chaos scenario that kills the leader, with an explanation of each event."""
