"""Reports the peers that a benchmark has to leave out."""

import sys


def report_missing(peer: str) -> None:
    """Print the line that keeps `make bench` from counting the run as passed."""
    print(f"SKIPPED: {peer} is not installed; run: make bench-setup", file=sys.stderr)
