"""Measures how much one user, who holds all slots that they can get, delays another one.

    python -m tests.bench.crowded_agent

It needs root and busybox, and exits with 1 if a start takes more than twice its idle time.
"""

import sys
from statistics import median
from typing import Final

from tests.harness.cluster.shared_agent import USER_A, USER_B, SharedAgent, start_shared_agent

ROUNDS: Final = 5
RATIO_MAX: Final = 2.0


def measure(agent: SharedAgent, name: str) -> float:
    return median(agent.time_service_start(USER_A, f"{name}-{number}") for number in range(ROUNDS))


def main() -> int:
    with start_shared_agent() as agent:
        idle_s = measure(agent, "idle")
        with agent.occupied_by(USER_B):
            crowded_s = measure(agent, "crowded")
    ratio = crowded_s / idle_s
    print(f"until a service is healthy: idle {idle_s:.2f} s, crowded {crowded_s:.2f} s")
    print(f"ratio: {ratio:.2f}")
    return int(ratio > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
