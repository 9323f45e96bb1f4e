"""Records the events of a run, judges the run, and writes its results."""
