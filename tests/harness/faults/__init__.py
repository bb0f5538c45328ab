"""Faults of real disks, clocks, CPUs and machines."""
