"""The collector keeps working while it walks a large sandbox, and guesses at nobody's expense."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from tests.harness.agent.collector_rig import Rig, kept, rig
from tests.harness.conditions import eventually
from trimast.agent.disk.shares import find_share
from trimast.agent.sandbox import contents
from trimast.agent.sandbox.collector import walks
from trimast.agent.sandbox.collector.uncertainty import Uncertainty
from trimast.agent.sandbox.contents import Size
from trimast.process.tree_walk import TreeEntry

__all__ = ["rig"]


@contextmanager
def make_endless(*sandboxes: Path) -> Iterator[set[Path]]:
    """Let sandboxes have more entries until the block ends. Yield those that are being walked."""
    measure = contents.measure
    has_ended = threading.Event()
    walked: set[Path] = set()

    def measure_slowly(path: Path, on_entry: Callable[[TreeEntry, Size], None]) -> object:
        if path in sandboxes:
            entry = TreeEntry(-1, "directory", "directory", path.stat())
            walked.add(path)
            try:
                while not has_ended.wait(0.01):
                    for _ in range(walks.ENTRIES_MAX[walks.Level.SMALL] // 10):
                        on_entry(entry, Size())
            finally:
                walked.discard(path)
        return measure(path, on_entry)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(contents, "measure", measure_slowly)
        patch.setattr(walks, "WAIT_MAX_S", 0.05)
        try:
            yield walked
        finally:
            has_ended.set()


def collect_until(rig: Rig, is_true: Callable[[], object]) -> None:
    def collect_and_check() -> bool:
        rig.collect()
        return bool(is_true())

    assert eventually(collect_and_check)


@pytest.mark.parametrize("owners", [["ann"] * 3, list("abcdef")])
def test_new_large_sandboxes_delay_no_deletion(rig: Rig, owners: list[str]) -> None:
    large = [rig.run("large", owner) for owner in owners]
    with make_endless(*large):
        results = [rig.run("job", "ann", 45) for _ in range(2)]
        collect_until(rig, lambda: kept(*results) == "-x")
    assert "-" not in kept(*large)


def test_a_slow_audit_delays_no_deletion_and_ends_with_the_agent(rig: Rig) -> None:
    rig.has_accounts = True
    oldest = rig.run("oldest", units=40)
    large = rig.run("large")
    rig.collect()
    with make_endless(large) as walked:
        rig.foreign = 2
        collect_until(rig, lambda: walked)
        rig.run("new", units=45)
        collect_until(rig, lambda: kept(oldest, large) == "-x")
        rig.collector.close()
        assert eventually(lambda: not walked)


@pytest.mark.parametrize("is_tree_the_cause", [False, True])
def test_allowances_cover_what_was_added_during_a_walk(rig: Rig, is_tree_the_cause: bool) -> None:
    rig.has_accounts = True
    rig.volume = 55
    old = rig.run("old", units=20)
    rig.collect()
    large = rig.run("large", units=20 if is_tree_the_cause else 0)
    with make_endless(large):
        if not is_tree_the_cause:
            rig.volume += 11
        for _ in range(5):
            rig.collect()
        if not is_tree_the_cause:
            rig.run("new", units=10)
        assert kept(old) == "x"
    collect_until(rig, lambda: kept(old) == "-")


def test_nobody_gives_up_more_than_they_would_with_all_sizes_known() -> None:
    def list_losses(totals: dict[str, int], shortage: int) -> dict[str, int]:
        share = find_share(totals.values(), max(0, shortage))
        return {user: max(0, total - share) for user, total in totals.items()}

    random = Random(0)
    for _ in range(2_000):
        totals = {user: Size(random.randint(20, 100)) for user in "abcd"}
        doubted = random.sample(sorted(totals), random.randint(1, 3))
        overstated = {user: Size(random.choice([0, random.randint(1, 20)])) for user in doubted}
        uncertainty = Uncertainty(overstated, unexplained=Size(random.randint(0, 30)))
        shortage = random.randint(1, 60)
        lowest = {
            user: size.bytes for user, size in uncertainty.subtract_overstated(totals).items()
        }
        contested = uncertainty.measure_contested(totals, Size(shortage))
        losses = list_losses(lowest, shortage - contested.bytes)
        actual = dict(lowest)
        for user, size in overstated.items():
            actual[user] += random.choice([0, size.bytes])
        actual[random.choice(doubted)] += random.choice([0, uncertainty.unexplained.bytes])
        fair = list_losses(actual, shortage)
        assert all(losses[user] <= fair[user] for user in totals), (totals, uncertainty, shortage)
