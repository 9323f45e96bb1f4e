"""Runs nodes: on this host under supervisord, on their own, or through files for other hosts."""
