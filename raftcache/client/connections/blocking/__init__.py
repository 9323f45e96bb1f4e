"""The connections of the blocking client, and the queue of writes that do not wait."""
