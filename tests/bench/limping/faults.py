"""The faults of the benchmark, and how long and how hard a client writes during each."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Final

from tests.bench.limping.quorums import Member, Quorum
from tests.harness.faults.machine_faults import busy_loops, cpu_quota, slow_syncs


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault of a quorum.

    Attributes:
        inject: Takes the quorum and its leader. The fault lasts until the context exits.
        pause_s: The time between the response to one write and the next write.
        timeout_s: The time after which the client gives up on a write.
        has_proxy: Whether the members are connected through the quorum's proxy.
    """

    inject: Callable[[Quorum, Member], AbstractContextManager[None]]
    duration_s: float = 20.0
    pause_s: float = 0.02
    timeout_s: float = 10.0
    has_proxy: bool = False


def _pids(quorum: Quorum) -> list[int]:
    return [member.pid for member in quorum.members]


@contextmanager
def _slow_links(quorum: Quorum, _leader: Member) -> Iterator[None]:
    quorum.proxy.delay_s = 0.1
    try:
        yield
    finally:
        quorum.proxy.delay_s = 0.0


FAULTS: Final = {
    # With a longer timeout, the gap would measure the client's patience.
    "frozen-disk": Fault(lambda _quorum, leader: leader.disk.frozen(), timeout_s=0.25),
    "slow-disk": Fault(lambda _quorum, leader: slow_syncs([leader.pid], 0.3)),
    "very-slow-disk": Fault(lambda _quorum, leader: slow_syncs([leader.pid], 2.0)),
    "throttled": Fault(lambda _quorum, leader: cpu_quota(leader.pid, 0.03)),
    "all-starved": Fault(lambda quorum, _leader: busy_loops(_pids(quorum), 300), duration_s=45.0),
    "all-slow-disks": Fault(
        lambda quorum, _leader: slow_syncs(_pids(quorum), 1.0), duration_s=300.0, pause_s=0.5
    ),
    "slow-links": Fault(_slow_links, duration_s=300.0, pause_s=0.5, has_proxy=True),
}
