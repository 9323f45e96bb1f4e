"""The clients on Windows."""
