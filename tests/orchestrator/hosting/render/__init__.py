"""Generated deployment files: their content, other programs that check them, and their commands."""
