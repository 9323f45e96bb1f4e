"""Work queues. ``job_steps`` and ``job_waiting`` implement them once, for both clients."""
