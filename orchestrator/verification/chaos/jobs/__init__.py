"""The loads of work queues and of Redis jobs, with their processes and checks."""
