"""Chooses the best surviving replica after a quorum of disks is lost, and assesses the data loss.

An entry is committed once a majority has it on disk, so nothing is lost while a majority of the
disks survives. With fewer disks, the best survivor is the one whose last entry has the highest
term, and among those the one with the longest log. It has every committed entry that any survivor
has (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.6). If the missing disks
form a majority, they may have committed further entries that no survivor knows.
"""

from collections.abc import Sequence

from msgspec import Struct

from trimast.replication.membership import Configuration, majority_of


class RecoveryRefused(Exception):
    """Recovery is unnecessary or impossible. The message has the reason and the remedy."""


class Survivor(Struct, frozen=True):
    """One intact data directory.

    Attributes:
        place: The directory's name in messages, such as its path.
        ballot_term: The highest term that the replica has seen.
        commit_index: The highest index that the replica knows to be committed.
    """

    place: str
    cluster_id: str
    replica_id: str
    disk_id: str
    starts: int
    configuration: Configuration
    first_index: int
    last_index: int
    last_term: int
    ballot_term: int
    commit_index: int

    @property
    def is_member(self) -> bool:
        return self.configuration.is_voter(self.replica_id, self.disk_id)

    @property
    def has_base(self) -> bool:
        return self.last_index >= self.configuration.base_index


class Assessment(Struct, frozen=True):
    """The result of comparing the survivors.

    Attributes:
        best: The survivor whose log the cluster continues from.
        certain_index: The highest index that is certainly committed.
        missing: The members of the configuration without a surviving disk.
        may_be_lost: Whether there may be committed entries that no survivor has.
        reason: A sentence that explains `may_be_lost`.
        set_aside: A message for each survivor that cannot be used.
    """

    best: Survivor
    certain_index: int
    missing: tuple[str, ...]
    may_be_lost: bool
    reason: str
    set_aside: tuple[str, ...]

    @property
    def possible(self) -> tuple[int, int] | None:
        """The first and last index of the entries that may or may not be committed."""
        first = self.certain_index + 1
        if first <= self.best.last_index:
            return (first, self.best.last_index)
        return None


def assess_survivors(survivors: Sequence[Survivor]) -> Assessment:
    """Choose the survivor to continue from.

    Raises:
        RecoveryRefused: Recovery is unnecessary or impossible.
    """
    _require_same_cluster(survivors)
    number = max(survivor.configuration.number for survivor in survivors)
    newest = [survivor for survivor in survivors if survivor.configuration.number == number]
    configuration = newest[0].configuration
    if number == 0:
        raise RecoveryRefused(
            "none of these directories ever belonged to a cluster: there is nothing to "
            "recover. Masters with empty directories form a new cluster"
        )
    if any(survivor.configuration.members != configuration.members for survivor in newest):
        raise RecoveryRefused(
            f"these directories have different members in configuration {number}: some "
            "are from before a restore of the cluster, others from after it; name only "
            "those from after it"
        )
    eligible = [survivor for survivor in newest if survivor.has_base]
    members = sorted(configuration.members)
    quorum = majority_of(len(members))
    present = {survivor.replica_id for survivor in eligible if survivor.is_member}
    missing = tuple(name for name in members if name not in present)
    if len(present) >= quorum:
        raise RecoveryRefused(
            f"the survivors are a majority ({len(present)} of {len(members)}): nothing to "
            f"recover, start them ({', '.join(sorted(present))})"
        )
    if not eligible:
        raise RecoveryRefused(
            f"none of these directories has entry {configuration.base_index}, with which "
            f"configuration {number} begins: their logs are too old. Restore a backup"
        )
    best = max(
        eligible, key=lambda survivor: (survivor.last_term, survivor.last_index, survivor.is_member)
    )
    return Assessment(
        best=best,
        certain_index=max(survivor.commit_index for survivor in eligible),
        missing=missing,
        may_be_lost=len(missing) >= quorum,
        reason=_explain_loss(len(members), quorum, missing, best),
        set_aside=tuple(
            _explain_exclusion(survivor, number)
            for survivor in survivors
            if survivor not in eligible
        ),
    )


def _require_same_cluster(survivors: Sequence[Survivor]) -> None:
    if not survivors:
        raise RecoveryRefused("none of the named data directories can be read")
    clusters = sorted({survivor.cluster_id for survivor in survivors})
    if len(clusters) > 1:
        places = "; ".join(
            f"{survivor.place} belongs to {survivor.cluster_id!r}" for survivor in survivors
        )
        raise RecoveryRefused(
            f"these directories belong to different clusters: {places}. Name the "
            "directories of one cluster"
        )
    by_id: dict[str, Survivor] = {}
    for survivor in survivors:
        other = by_id.setdefault(survivor.replica_id, survivor)
        if other is not survivor:
            raise RecoveryRefused(
                f"{other.place} and {survivor.place} both belong to "
                f"{survivor.replica_id}; name only the newer one"
            )


def _explain_loss(members: int, quorum: int, missing: Sequence[str], best: Survivor) -> str:
    names = ", ".join(missing)
    if len(missing) < quorum:
        return (
            f"{len(missing)} of {members} are missing ({names}), fewer than the {quorum} that can "
            f"commit: every committed entry is on a survivor, and {best.replica_id} has all of them"
        )
    return (
        f"{len(missing)} of {members} are missing ({names}), which is enough to commit: "
        f"they may have committed entries after {best.last_index} that no survivor has, and even "
        "changed the members"
    )


def _explain_exclusion(survivor: Survivor, number: int) -> str:
    if survivor.configuration.number < number:
        return (
            f"{survivor.place} knows only configuration {survivor.configuration.number}, but there "
            f"is a configuration {number}: its last entries may be void"
        )
    return (
        f"{survivor.place} ends with entry {survivor.last_index}, before entry "
        f"{survivor.configuration.base_index}, with which its configuration begins"
    )
