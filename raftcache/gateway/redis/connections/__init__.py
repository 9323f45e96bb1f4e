"""The connections of clients: input, the order of commands, and the commands without keys."""
