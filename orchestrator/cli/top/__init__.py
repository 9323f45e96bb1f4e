"""Shows a cluster in the terminal, with keys to disturb it."""
