"""What a process knows of itself: its build, name, variables, parent, progress and log."""
