"""Work queues. ``job_store`` and ``job_claims`` implement them once, for both clients."""
