"""All masters are down while tasks exit: every change is reported once and in order.

MASTERS_AWAY_S is the duration; `make soak` uses a minute.
"""

import asyncio
import os
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from tests.harness.cluster.ledger_tasks import Run, Writer, driver_for, ledger_of
from trimast.framework import SchedulerDriver, StatusUpdate, TaskState
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import cluster_in, kill_member, revive

pytestmark = pytest.mark.timeout(600)

AWAY_S = float(os.environ.get("MASTERS_AWAY_S", "3"))
SEED = int(os.environ.get("SEED", "7"))
STARTED_MIN = 10
FINISHED_MIN = 3


class UpdateCounter(Writer):
    """Counts all updates, including repeated ones."""

    def __init__(self, ledger: Path, random: Random, *, lasts_s: float) -> None:
        super().__init__(ledger, random, lasts_s=lasts_s)
        self.told: Counter[tuple[str, bytes]] = Counter()

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        if update.uuid:
            self.told[update.task_id, update.uuid] += 1
        super().status_update(driver, update)


def check(name: str, run: Run, did: list[str]) -> None:
    """Check that the updates match the records of the task, in order."""
    states = [update.state for update in run.updates]
    if states == [TaskState.DROPPED]:
        assert did == [], name  # The task was being launched when the masters were killed.
        return
    assert states[:-1] == [TaskState.STARTING, TaskState.RUNNING], (name, states)
    if run.code is None:
        # RUNNING is reported when the process exists. The task may be killed before its shell
        # writes a record.
        assert states[-1] is TaskState.KILLED, (name, states)
        assert did in ([], ["start"]), (name, did)
        return
    end = TaskState.FAILED if run.code else TaskState.FINISHED
    assert (states[-1], did) == (end, ["start", "end"]), (name, states, did)
    assert run.updates[-1].exit_code == run.code


def test_changes_without_a_master_are_reported_once_and_in_order(
    quorum: ClusterFile,
) -> None:
    ledger = quorum.directory / "away.ledger"

    def ended() -> set[str]:
        return {name for name, did in ledger_of(ledger).items() if "end" in did}

    async def story() -> None:
        writer = UpdateCounter(ledger, Random(SEED), lasts_s=AWAY_S)
        async with asyncio.timeout(90 + 2 * AWAY_S), driver_for(writer, quorum):
            while len(ledger_of(ledger)) < STARTED_MIN:  # noqa: ASYNC110 - tasks write it
                await asyncio.sleep(0.01)
            writer.is_enough = True
            for master in cluster_in(quorum.directory).masters:
                kill_member(cluster_in(quorum.directory), master.id)
            before = ended()
            await asyncio.sleep(AWAY_S)
            meanwhile = ended() - before
            await revive(quorum.directory)
            await writer.until_over()
        assert len(meanwhile) >= FINISHED_MIN
        ledgers = ledger_of(ledger)
        for name, run in writer.runs.items():
            check(name, run, ledgers.get(name, []))
        assert set(writer.told.values()) == {1}

    asyncio.run(story())
