"""Measures this replica's disk, CPU and links, and compares them with those of its peers.

Raft's heartbeats prove only that a leader runs, not that it makes progress (Huang et al., "Gray
Failure", HotOS 2017). No constant can say what is too slow either, since another leader helps only
if it is faster. So replicas exchange their measurements, and each one judges itself against the
majority. Every other component reads that one verdict. Safety never depends on it.
"""

from collections import deque
from collections.abc import Callable, Collection
from statistics import fmean, median_low
from typing import Final

import structlog
from msgspec import Struct
from msgspec.structs import replace

from trimast.model.impairment import Impairment
from trimast.replication.health import HealthReport
from trimast.replication.membership import majority_of

log = structlog.get_logger(__name__)

_CHECK_INTERVAL_S: Final = 1.0
_REPORT_LIFETIME_S: Final = 3.0
_WINDOW_CHECKS: Final = 5
_CONFIRMATION_S: Final = 3.0
"""How long a suspicion must last.

If all disks become slow at once, an idle peer needs up to 2.5 s to notice and report it.
"""
_SLOWER_FACTOR: Final = 5
_DISK_DELAY_FLOOR_S: Final = 0.1
_ROUND_TRIP_FLOOR_S: Final = 0.1
_CPU_WAIT_FLOOR_S: Final = 0.01
"""Delays below these floors are not worth an election, however fast the peers are."""
_QUORUM_CPU_WAIT_MAX_S: Final = 0.025
_STALL_MIN_S: Final = 3.0
_STALL_MAX_S: Final = 10.0
"""The bounds of the age at which a sync is stalled. Between them, it depends on earlier syncs."""


class ProcessSample(Struct, frozen=True, kw_only=True):
    """The state of this process when one timer fired.

    Attributes:
        late_s: How late the timer was.
        wait_s: The part of that time which the work of this process does not explain.
    """

    late_s: float
    wait_s: float
    can_open_files: bool


class _Peer(Struct, frozen=True, kw_only=True):
    """The latest report of a peer. `received_s` is real time, and `expires_s` listening time."""

    report: HealthReport
    received_s: float
    expires_s: float
    round_trip_s: float


def _is_negligible(*, disk_delay_s: float, cpu_wait_s: float, round_trip_s: float) -> bool:
    return (
        round_trip_s <= _ROUND_TRIP_FLOOR_S
        and disk_delay_s <= _DISK_DELAY_FLOOR_S
        and cpu_wait_s <= _CPU_WAIT_FLOOR_S
    )


class _TypicalDelay:
    """The median over the last few checks of a mean delay, which a single pause does not change."""

    def __init__(self) -> None:
        self._samples_s: list[float] = []
        self._means_s = deque([0.0] * _WINDOW_CHECKS, maxlen=_WINDOW_CHECKS)
        self.value_s = 0.0

    @property
    def worst_s(self) -> float:
        return max(self._means_s)

    def record(self, delay_s: float) -> None:
        self._samples_s.append(delay_s)

    def close_interval(self) -> None:
        """Finish the interval of one check. Without samples, the previous mean still applies."""
        self._means_s.append(fmean(self._samples_s or [self._means_s[-1]]))
        self._samples_s.clear()
        self.value_s = median_low(self._means_s)


class HealthMonitor:
    """The health of this replica, and the latest reports of its peers.

    Args:
        real_s: A monotonic clock that keeps running while this process does not.
        listening_s: A `ListeningClock`, so that a pause of this process makes no report expire,
            and no sync look stalled.

    Attributes:
        report: The result of the last check.
        is_outpaced: Whether a healthy majority has been far faster than this replica for a while.
    """

    def __init__(
        self, replica_id: str, *, real_s: Callable[[], float], listening_s: Callable[[], float]
    ) -> None:
        self._replica_id = replica_id
        self._real_s = real_s
        self._listening_s = listening_s
        self._sync_time = _TypicalDelay()
        self._cpu_wait = _TypicalDelay()
        self._loop_lag = _TypicalDelay()
        self._round_trip = _TypicalDelay()
        self._can_open_files = True
        self._sync_started_s: float | None = None
        self._sync_finished_s = real_s()
        self._next_check_s = real_s() + _CHECK_INTERVAL_S
        self._suspected_since_s: dict[Impairment, float] = {}
        self._peers: dict[str, _Peer] = {}
        self.report = HealthReport()
        self.is_outpaced = False

    @property
    def sync_age_s(self) -> float:
        """The age of the unfinished write or sync, or 0 if there is none."""
        if self._sync_started_s is None:
            return 0.0
        return self._listening_s() - self._sync_started_s

    @property
    def sync_time_s(self) -> float:
        """The usual duration of a sync."""
        return self._sync_time.value_s

    @property
    def can_write(self) -> bool:
        impairment = self.report.impairment
        return impairment is None or not impairment.prevents_writes

    @property
    def is_fast(self) -> bool:
        """Whether none of the last few checks has found a delay worth mentioning."""
        return _is_negligible(
            disk_delay_s=self._sync_time.worst_s,
            cpu_wait_s=self._cpu_wait.worst_s,
            round_trip_s=self._round_trip.worst_s,
        )

    @property
    def is_check_due(self) -> bool:
        return self._real_s() >= self._next_check_s

    @property
    def is_disk_idle(self) -> bool:
        """Whether no sync is running or has finished recently, so the disk needs a probe."""
        idle_s = self._real_s() - self._sync_finished_s
        return self._sync_started_s is None and idle_s > _CHECK_INTERVAL_S / 2

    def write_started(self) -> None:
        self._sync_started_s = self._listening_s()

    def write_finished(self, *, sync_s: float | None) -> None:
        """Record the end of a write, with its duration unless it was not synced."""
        self._sync_started_s = None
        if sync_s is not None:
            self._sync_time.record(sync_s)
            self._sync_finished_s = self._real_s()

    def record_sample(self, sample: ProcessSample) -> None:
        self._cpu_wait.record(sample.wait_s)
        self._loop_lag.record(sample.late_s)
        self._can_open_files = sample.can_open_files

    def record_report(self, peer: str, report: HealthReport) -> None:
        now_s = self._real_s()
        self._peers[peer] = _Peer(
            report=report,
            received_s=now_s,
            expires_s=self._listening_s() + _REPORT_LIFETIME_S,
            round_trip_s=max(0.0, now_s - report.echoes.get(self._replica_id, now_s)),
        )

    def announce_stop(self) -> None:
        """Mark this report and all later ones as those of a replica that is shutting down."""
        self.report = replace(self.report, is_stopping=True)

    def forget(self, peer: str) -> None:
        self._peers.pop(peer, None)

    def mark_unreachable(self, voter: str) -> None:
        """Amend `report` between two checks, so that it can be sent again."""
        self.report = replace(
            self.report,
            unreachable=tuple(sorted({*self.report.unreachable, voter})),
            sent_s=self._real_s(),
            echoes=self._echoes(),
        )

    def report_of(self, peer: str | None) -> HealthReport | None:
        """Return the peer's current report, or None."""
        known = self._peers.get(peer or "")
        if known is None or self._listening_s() >= known.expires_s:
            return None
        return known.report

    def impairment_of(self, peer: str | None) -> Impairment | None:
        report = self.report_of(peer)
        if report is None:
            return None
        return report.impairment

    def rank_as_leader(self, peer: str) -> tuple[bool, bool]:
        """Return a key that is highest for peers that stay, and are not impaired or almost so."""
        report = self.report_of(peer) or HealthReport()
        is_fast = _is_negligible(
            disk_delay_s=report.disk_delay_s,
            cpu_wait_s=report.cpu_wait_s,
            round_trip_s=report.round_trip_s,
        )
        return report.impairment is None and not report.is_stopping, is_fast

    def check(
        self,
        *,
        voters: Collection[str],
        quorum_size: int,
        leader_id: str | None,
        is_short_of_space: bool,
        can_commit: bool,
    ) -> None:
        """Judge this replica, and update `report` and `is_outpaced`.

        Args:
            voters: All other members.
            quorum_size: The size of a majority of the members, to which a spare does not belong.
            can_commit: See `HealthReport`.
        """
        self._next_check_s = self._real_s() + _CHECK_INTERVAL_S
        self._measure_round_trip(voters)
        for delay in (self._sync_time, self._cpu_wait, self._loop_lag, self._round_trip):
            delay.close_interval()
        unreachable = tuple(peer for peer in voters if self.report_of(peer) is None)
        is_leader = leader_id == self._replica_id
        suspicions = self._compare_with_peers(voters, quorum_size, is_leader=is_leader)
        unreachable += self._find_deaf_followers(voters, leader_id)
        if broken_links := self._find_broken_links(unreachable, leader_id):
            unreachable = tuple(sorted({*unreachable, *broken_links}))
            suspicions.append(Impairment.LINK_DOWN)
        impairment = self._confirm(suspicions)
        self.is_outpaced = impairment not in (None, Impairment.LINK_DOWN)
        if self._is_disk_stalled():
            impairment = Impairment.DISK_STALLED
        elif is_short_of_space:
            impairment = Impairment.DISK_FULL
        self._publish(
            HealthReport(
                impairment=impairment,
                disk_delay_s=self._disk_delay_s(),
                cpu_wait_s=self._cpu_wait.value_s,
                unreachable=unreachable,
                can_commit=can_commit,
                round_trip_s=self._round_trip.value_s,
                sent_s=self._real_s(),
                echoes=self._echoes(),
                is_stopping=self.report.is_stopping,
            )
        )

    def _echoes(self) -> dict[str, float]:
        now_s = self._real_s()
        return {
            name: peer.report.sent_s + now_s - peer.received_s
            for name, peer in self._peers.items()
            if self.report_of(name) is not None
        }

    def _measure_round_trip(self, voters: Collection[str]) -> None:
        """Record the round trip to the farthest peer that this replica needs for a majority."""
        round_trips_s = [self._peers[name].round_trip_s for name in voters if self.report_of(name)]
        needed = majority_of(len(voters) + 1) - 1
        if 0 < needed <= len(round_trips_s):
            self._round_trip.record(sorted(round_trips_s)[needed - 1])

    def _disk_delay_s(self) -> float:
        return max(self._sync_time.value_s, self.sync_age_s)

    def _is_disk_stalled(self) -> bool:
        limit_s = max(_STALL_MIN_S, _SLOWER_FACTOR * self._sync_time.value_s)
        return self.sync_age_s >= min(limit_s, _STALL_MAX_S)

    def _find_healthy_reports(self, voters: Collection[str]) -> list[HealthReport]:
        """Return a report for each peer on which another leader could rely.

        The fault that slows this replica down may also have cut its links. So if a healthy peer
        reaches a member that this replica does not hear, the peer's report stands for both.
        """
        reports = {peer: self.report_of(peer) for peer in voters}
        healthy = [
            report
            for report in reports.values()
            if report is not None and report.impairment in (None, Impairment.LINK_DOWN)
        ]
        substitutes: list[HealthReport] = []
        for peer in voters:
            if reports[peer] is None:
                witnesses = [report for report in healthy if peer not in report.unreachable]
                substitutes += witnesses[:1]
        return healthy + substitutes

    def _compare_with_peers(
        self, voters: Collection[str], quorum_size: int, *, is_leader: bool
    ) -> list[Impairment]:
        """Return the respects in which a healthy majority is far faster than this replica."""
        healthy = self._find_healthy_reports(voters)
        if len(healthy) < quorum_size:
            return []
        quorum_cpu_wait_s = sorted(report.cpu_wait_s for report in healthy)[quorum_size - 1]
        quorum_disk_delay_s = sorted(report.disk_delay_s for report in healthy)[quorum_size - 1]
        quorum_round_trip_s = sorted(report.round_trip_s for report in healthy)[quorum_size - 1]
        if quorum_cpu_wait_s > _QUORUM_CPU_WAIT_MAX_S:
            # All are starved. The leader suffers most, and so would its successor.
            return []
        # A busy event loop sees syncs and messages late, which is no fault of its disk or links.
        lag_s = self._loop_lag.worst_s
        cpu_limit_s = max(_CPU_WAIT_FLOOR_S, _SLOWER_FACTOR * quorum_cpu_wait_s)
        disk_limit_s = max(_DISK_DELAY_FLOOR_S, _SLOWER_FACTOR * (quorum_disk_delay_s + lag_s))
        link_limit_s = max(_ROUND_TRIP_FLOOR_S, _SLOWER_FACTOR * (quorum_round_trip_s + lag_s))
        suspicions: list[Impairment] = []
        if not self._can_open_files:
            suspicions.append(Impairment.OUT_OF_FILES)
        if self._cpu_wait.value_s > cpu_limit_s:
            suspicions.append(Impairment.CPU_STARVED)
        if self._disk_delay_s() > disk_limit_s:
            suspicions.append(Impairment.DISK_SLOW)
        if is_leader and self._round_trip.value_s > link_limit_s:
            suspicions.append(Impairment.LINKS_SLOW)
        return suspicions

    def _find_deaf_followers(
        self, voters: Collection[str], leader_id: str | None
    ) -> tuple[str, ...]:
        """Return the followers that do not hear this replica, although it hears them.

        A follower that does not hear the leader is for the leader to report. Without that report,
        a spare that cannot connect to the follower would blame itself, and could not replace it.
        """
        is_leader = leader_id == self._replica_id
        deaf: list[str] = []
        for peer in voters:
            report = self.report_of(peer)
            if report is None or self._replica_id in report.echoes:
                continue
            if is_leader or leader_id in report.echoes:
                deaf.append(peer)
        return tuple(deaf)

    def _find_broken_links(self, unreachable: Collection[str], leader_id: str | None) -> list[str]:
        """Return the running members with which this follower cannot exchange messages.

        A broken link between followers costs the quorum one member, not two. So only the higher id
        takes the blame.
        """
        leader_report = self.report_of(leader_id)
        if leader_id is None or leader_report is None:
            return []
        if self._replica_id in leader_report.unreachable:
            return [leader_id]
        running = set(unreachable) - set(leader_report.unreachable)
        return [peer for peer in running if peer < self._replica_id]

    def _confirm(self, suspicions: list[Impairment]) -> Impairment | None:
        """Return the first suspicion that has lasted long enough, or None."""
        now_s = self._real_s()
        self._suspected_since_s = {
            suspicion: self._suspected_since_s.get(suspicion, now_s) for suspicion in suspicions
        }
        for suspicion, since_s in self._suspected_since_s.items():
            if now_s - since_s >= _CONFIRMATION_S:
                return suspicion
        return None

    def _publish(self, report: HealthReport) -> None:
        previous = self.report.impairment
        self.report = report
        if report.impairment is previous:
            return
        if report.impairment is None:
            log.info("replica_recovered", impairment=previous)
        else:
            detail = report.describe_impairment()
            log.warning("replica_impaired", impairment=report.impairment, detail=detail)
