"""Work queues. ``job_store`` and ``job_waiting`` implement them once, for both clients."""
