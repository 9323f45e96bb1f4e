"""supervisord, and the programs that it runs."""
