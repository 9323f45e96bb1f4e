"""The environment, imports, log file and progress reports of a process."""
