"""Short scripted runs of the real node code in the simulator, explained step by step."""
