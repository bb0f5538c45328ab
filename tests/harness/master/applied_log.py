"""The position of a simulated master in the log."""

from dataclasses import dataclass

from trimast.replication.replicated_log import LogStatus


@dataclass
class FakeAppliedLog:
    """A position in the log that a test can set.

    Attributes:
        index, term: The index and term of the last applied entry.
        commit_index: The leader's commit index, or 0 if no leader has contacted this master.
        leader_term: The term of the current leader.
    """

    index: int = 1
    term: int = 1
    commit_index: int = 1
    leader_term: int = 1

    def status(self) -> LogStatus:
        return LogStatus(
            replica_id="m1",
            leader_id=None,
            leading=False,
            term=self.leader_term,
            commit_index=self.index,
            applied_index=self.index,
            last_index=self.index,
            entries_committed=0,
            commands_committed=0,
            leader_commit_index=self.commit_index,
        )

    def applied_position(self) -> tuple[int, int]:
        return self.index, self.term
