"""The cluster clock keeps pace with real time across failovers and restarts, and is never ahead."""

import asyncio
from pathlib import Path
from random import Random

import pytest

from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.master.registry.cluster.restore import begin_restored_cluster
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.epochs import BeginEpoch, ConfirmQuorum
from trimast.master.registry.snapshot import capture
from trimast.master.registry.versions import AdoptRules
from trimast.master.server import cluster_clock
from trimast.master.server.cluster_clock import ClusterClock
from trimast.master.server.registry_codec import command_to_bytes
from trimast.master.server.registry_log import RegistryLog
from trimast.model.ids import MasterId
from trimast.model.releases import COMMAND_VERSION
from trimast.model.units import DAY_MS

FOUNDED_MS = 20_000 * DAY_MS
COMMIT_MS = 10


class Replicas:
    """Three registries that apply one log, each with a monotonic clock of its own origin."""

    def __init__(self) -> None:
        self.true_ms = FOUNDED_MS
        self.error_ms = 0
        self.lost_ms = 0
        self.log: list[bytes] = []
        self.masters = [self.start(number) for number in range(3)]
        self.commit(AdoptRules(COMMAND_VERSION))

    def start(self, number: int) -> RegistryLog:
        master = RegistryLog()
        master.clock = ClusterClock(master.state, lambda: self.true_ms - number * DAY_MS)
        return master

    def restart(self, number: int, data_dir: Path, *, has_snapshot: bool) -> None:
        former = self.masters[number]
        master = self.masters[number] = self.start(number)
        master.clock.load(data_dir)
        if has_snapshot:
            restored = master.restore(len(self.log))
            for chunk in former.capture().chunks():
                restored.take(chunk)
            restored.install()
        else:
            for index, data in enumerate(self.log, 1):
                master.apply(index, data)

    def commit(self, command: Command) -> None:
        epoch = self.masters[0].state.epoch
        skew_ms = self.error_ms + self.lost_ms
        entry = Entry(epoch, self.true_ms + self.error_ms, command, skew_ms=skew_ms)
        self.log.append(command_to_bytes(entry))
        self.true_ms += COMMIT_MS
        for master in self.masters:
            master.apply(len(self.log), self.log[-1])

    def elect(self, number: int) -> None:
        self.commit(BeginEpoch(MasterId(f"m{number}")))
        self.lost_ms = self.true_ms - self.masters[number].clock.read()


@pytest.mark.parametrize("seed", range(10))
def test_failovers_restarts_and_wrong_clocks_cost_almost_no_time(seed: int, tmp_path: Path) -> None:
    random = Random(seed)
    replicas = Replicas()
    for elections in range(1, 50):
        replicas.error_ms = random.randint(-FOUNDED_MS, FOUNDED_MS)
        if random.random() < 0.5:
            replicas.commit(ConfirmQuorum())
        for number in random.sample(range(3), random.randint(0, 3)):
            replicas.masters[number].clock.save(tmp_path)
            replicas.true_ms += random.randrange(60_000)
            replicas.restart(number, tmp_path, has_snapshot=random.random() < 0.5)
        replicas.true_ms += random.randrange(60_000)
        replicas.elect(random.randrange(3))
        drift_ms = (replicas.true_ms - FOUNDED_MS) // 1000
        assert 0 <= replicas.lost_ms <= drift_ms + elections * COMMIT_MS
        assert len({master.state.clock for master in replicas.masters}) == 1


def test_time_that_a_reboot_has_lost_is_not_added_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replicas = Replicas()
    replicas.masters[0].clock.save(tmp_path)
    replicas.true_ms += 20_000
    monkeypatch.setattr(cluster_clock, "read_boot_id", lambda: "another")
    replicas.restart(0, tmp_path, has_snapshot=True)
    for number in range(3):
        replicas.elect(number)
        replicas.commit(ConfirmQuorum())
        assert 20_000 <= replicas.lost_ms <= 20_000 + 3 * COMMIT_MS


def test_a_restore_counts_the_age_of_its_backup() -> None:
    replicas = Replicas()
    restored = begin_restored_cluster(capture(replicas.masters[0].state), FOUNDED_MS + DAY_MS)
    assert restored.clock is not None
    assert restored.clock.clock_ms == FOUNDED_MS + DAY_MS


def test_a_follower_remembers_an_outage_until_its_leader_commits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replicas = Replicas()
    monkeypatch.setattr(cluster_clock, "wall_ms", lambda: replicas.true_ms)
    replicas.masters[0].clock.save(tmp_path)
    replicas.true_ms += DAY_MS
    monkeypatch.setattr(cluster_clock, "read_boot_id", lambda: "another")
    for number in range(3):
        replicas.restart(number, tmp_path, has_snapshot=False)
    replicas.elect(1)
    clock = replicas.masters[0].clock

    async def follow() -> None:
        saver = asyncio.create_task(clock.keep_saved(tmp_path, lambda: True))
        await asyncio.sleep(10.5 * cluster_clock.CHECK_INTERVAL_S)
        assert clock.estimate_outage_ms() == pytest.approx(DAY_MS, abs=1_000)
        replicas.commit(ConfirmQuorum())
        await asyncio.sleep(2 * cluster_clock.CHECK_INTERVAL_S)
        assert clock.estimate_outage_ms() == 0
        saver.cancel()
        await asyncio.wait([saver])

    run_in_virtual_time(follow())
