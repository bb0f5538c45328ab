"""Sandboxes that do not change are checked less often."""

from pathlib import Path

from agent.edge.sandbox.scan_schedule import ROUNDS_MAX, ScanSchedule

QUIET, LOUD = Path("/quiet"), Path("/loud")


def looks(looking: ScanSchedule, rounds: int, loud_from: int = 0) -> dict[Path, list[int]]:
    """The rounds in which each was checked; one sandbox grows from some round on."""
    found: dict[Path, list[int]] = {QUIET: [], LOUD: []}
    for number in range(rounds):
        for place in looking.due([QUIET, LOUD]):
            found[place].append(number)
            grown = max(0, number - loud_from) if place == LOUD else 0
            looking.checked(place, grown)
    return found


def test_a_growing_sandbox_is_checked_in_every_round() -> None:
    assert looks(ScanSchedule(), 20)[LOUD] == list(range(20))


def test_an_unchanged_sandbox_is_checked_less_and_less_often() -> None:
    seen = looks(ScanSchedule(), 40)[QUIET]
    assert seen == [0, 1, 3, 7, 15, 23, 31, 39]
    assert seen[-1] - seen[-2] == ROUNDS_MAX


def test_a_sandbox_that_grows_again_is_checked_in_every_round() -> None:
    seen = looks(ScanSchedule(), 40, loud_from=16)[LOUD]
    assert seen == [0, 1, 3, 7, 15, *range(23, 40)]


def test_a_removed_sandbox_is_forgotten() -> None:
    looking = ScanSchedule()
    looks(looking, 9)
    assert looking.due([QUIET, LOUD]) == [LOUD]
    assert looking.due([]) == []
    assert looking.due([QUIET, LOUD]) == [QUIET, LOUD]
