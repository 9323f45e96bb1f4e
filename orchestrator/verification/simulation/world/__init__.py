"""The simulated machines: clocks, disks, network and node processes."""
