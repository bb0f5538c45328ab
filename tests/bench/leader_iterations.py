"""CPU time of the longest event loop iterations of a leader, with up to 200,000 tasks.

python -m tests.bench.leader_iterations [--rounds 3]

The scenarios are those of `test_loop_latency.py`, which counts lines and so misses work in C. The
exit code is 1 if a kind of iteration exceeds the bound in every round.
"""

import argparse
import gc
import sys
from collections.abc import Callable
from time import thread_time_ns
from typing import Final

from tests.harness.leader.load_scenarios import FULL_SIZES, Scenario

ITERATION_MAX_MS: Final = 20
SHOWN_KINDS: Final = 5


def measure_ns[Result](function: Callable[[], Result]) -> tuple[Result, int]:
    began_ns = thread_time_ns()
    result = function()
    return result, thread_time_ns() - began_ns


def measure_peaks_ms(scenario: Scenario, rounds: int) -> dict[str, float]:
    """Return the peak of each kind in its best round. Noise does not recur, but real work does."""
    rounds_ns = []
    for _ in range(rounds):
        rounds_ns.append(scenario(measure_ns, FULL_SIZES[scenario]))
        gc.collect()
    return {kind: min(peaks_ns[kind] for peaks_ns in rounds_ns) / 1e6 for kind in rounds_ns[0]}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    gc.disable()  # Masters collect garbage in batches of their own.
    longest_ms = 0.0
    for scenario in FULL_SIZES:
        print(scenario.__name__, flush=True)
        peaks_ms = measure_peaks_ms(scenario, options.rounds)
        kinds = sorted(peaks_ms, key=peaks_ms.__getitem__, reverse=True)
        for kind in kinds[:SHOWN_KINDS]:
            print(f"{peaks_ms[kind]:8.1f} ms  {kind}")
        longest_ms = max(longest_ms, *peaks_ms.values())
    if longest_ms > ITERATION_MAX_MS:
        sys.exit(f"an iteration took {longest_ms:.1f} ms; the bound is {ITERATION_MAX_MS} ms")


if __name__ == "__main__":
    main()
