"""What a process knows of itself: its build, name, variables, parent and progress."""
