"""The records of the demonstration's tasks."""

from pathlib import Path

from trimast.cli.local.demo import read_tally
from trimast.local.failover import Failover


def test_a_task_that_the_old_leader_started_is_not_the_next_one(tmp_path: Path) -> None:
    ledger = tmp_path / "words.ledger"
    ledger.write_text("began a 99.0\nbegan b 100.05\nended a 7\nbegan c 100.25\nbegan d 101.0\n")
    failover = Failover("m1", "m2", killed_ms=100_000, leader_s=0.1, commit_s=0.125)
    tally = read_tally(ledger)
    assert (tally.words, tally.next_start_s(failover)) == (7, 0.25)
    assert read_tally(tmp_path / "none").next_start_s(failover) is None
