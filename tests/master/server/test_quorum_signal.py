"""The next master may stop only if the quorum tolerates what its size promises."""

import pytest

from trimast.master.server.quorum_signal import judge_quorum
from trimast.model.quorum import QuorumNeeds


@pytest.mark.parametrize(
    ("healthy", "down", "wanted", "tolerance", "error"),
    [
        (3, 0, 3, 1, ""),
        (2, 1, 3, 0, "m3: it is down"),
        (3, 1, 4, 0, "m4: it is down"),
        (4, 1, 5, 1, "m5: it is down"),
        (3, 0, 5, 1, "the quorum has 3 of 5 voters"),
        (1, 0, 1, 0, "a quorum of 1 voter tolerates no failure, and needs a size of 3"),
    ],
)
def test_the_verdict_counts_only_voters_that_work(
    healthy: int, down: int, wanted: int, tolerance: int, error: str
) -> None:
    errors = [None] * healthy + ["it is down"] * down
    by_voter = {f"m{number}": error for number, error in enumerate(errors, 1)}
    verdict = judge_quorum(by_voter, QuorumNeeds(wanted, lacks_masters=False))
    assert (verdict.failure_tolerance, verdict.error) == (tolerance, error)
