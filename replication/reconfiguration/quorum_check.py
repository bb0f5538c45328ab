"""Finds out whether the next members could commit, before a change of members is sealed.

A connection proves nothing about a disk, and a health report is seconds old. So the leader appends
an empty entry, and a majority of the next members must store it. Replicas of every release do that.
"""

from collections.abc import Collection, Mapping
from typing import Final

from msgspec import Struct

from trimast.model.impairment import Impairment
from trimast.replication.health import HealthReport
from trimast.replication.membership import is_majority

_DISQUALIFYING: Final = (Impairment.DISK_FULL, Impairment.DISK_STALLED, Impairment.OUT_OF_FILES)
"""With these impairments, a replica may store one more entry, but cannot serve the next leader."""


class NextMember(Struct, frozen=True, kw_only=True):
    """What the leader knows about a member of the next configuration.

    Attributes:
        is_up_to_date: Whether it is connected and lacks few entries.
        has_probe: Whether the empty entry is on its disk.
        is_new: Whether it is no member yet, so that only the leader has tried to reach it.
        report: Its health, or None if that is unknown.
    """

    is_up_to_date: bool
    has_probe: bool
    is_new: bool
    report: HealthReport | None

    @property
    def defect(self) -> str | None:
        """The reason why there is no point in waiting for this member, or None."""
        if self.report is not None and self.report.impairment in _DISQUALIFYING:
            return self.report.describe_impairment()
        if not self.is_up_to_date:
            return "it is not connected or not up to date"
        return None


class QuorumCheck(Struct, frozen=True):
    """The verdict on the next members at one moment."""

    members: Mapping[str, NextMember]
    leader_id: str

    @property
    def is_hopeless(self) -> bool:
        return not self._is_quorum(
            [name for name, member in self.members.items() if not member.defect]
        )

    @property
    def has_passed(self) -> bool:
        """Whether a majority can write, and one of these members is known to reach a majority."""
        return any(self._is_quorum(self._reached_by(name)) for name in self._writers)

    def find_better_judge(self) -> str | None:
        """Return a member that should lead, because the quorum needs its links to new members."""
        writers = self._writers
        if not self._is_quorum(writers) or not any(self.members[name].is_new for name in writers):
            return None
        return min((name for name in writers if not self.members[name].is_new), default=None)

    def describe_failure(self) -> str:
        writers = self._writers
        reasons = [
            f"{name}: {member.defect or 'it has not stored a new log entry in time'}"
            for name, member in self.members.items()
            if name not in writers
        ]
        if self._is_quorum(writers):
            reasons.append(f"{', '.join(writers)} cannot reach each other")
        return (
            f"the next members {', '.join(self.members)} could not commit ({'; '.join(reasons)}); "
            "repair or remove the faulty members first"
        )

    @property
    def _writers(self) -> list[str]:
        return [
            name for name, member in self.members.items() if member.has_probe and not member.defect
        ]

    def _reached_by(self, name: str) -> list[str]:
        if name == self.leader_id:
            return self._writers
        return [peer for peer in self._writers if peer == name or self._are_linked(name, peer)]

    def _are_linked(self, name: str, peer: str) -> bool:
        one = self.members[name]
        other = self.members[peer]
        if one.is_new or other.is_new:
            return False
        if one.report is None or other.report is None:
            return True  # Its first report may be on its way.
        return peer not in one.report.unreachable and name not in other.report.unreachable

    def _is_quorum(self, names: Collection[str]) -> bool:
        return is_majority(len(names), len(self.members))
