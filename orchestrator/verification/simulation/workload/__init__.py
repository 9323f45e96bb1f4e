"""The clients of a simulated cluster."""
