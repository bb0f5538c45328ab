"""Notifies the application when this replica gains or loses leadership, once per term."""

from collections.abc import Callable

from replication.engine.members.raft_instance import RaftInstance
from replication.engine.raft.proposals import Proposals
from replication.observer import LogObserver
from replication.replicated_log import LeadershipListener


class LeadershipNotifier:
    """Reports leadership changes to the listener and the observer.

    Args:
        instance: Returns the Raft instance of the current configuration.
        applied_term: Returns the term of the last applied entry, or None between configurations.

    Attributes:
        term: The term in which this replica leads, once the listener was notified; otherwise None.
    """

    def __init__(
        self,
        listener: LeadershipListener,
        *,
        instance: Callable[[], RaftInstance],
        applied_term: Callable[[], int | None],
        proposals: Proposals,
        observer: LogObserver,
    ) -> None:
        self._listener = listener
        self._instance = instance
        self._applied_term = applied_term
        self._proposals = proposals
        self._observer = observer
        self._leader_id: str | None = None
        self.term: int | None = None

    def update(self) -> None:
        """Notify the listener if leadership has changed."""
        instance = self._instance()
        core = instance.core
        leads = core.is_leader
        if self.term is not None and not (leads and core.term == self.term):
            self.step_down()
        # N24: a new leader does not know which entries its predecessors have committed until an
        # entry of its own term is committed (section 6.4, step 1). Before that, it would serve
        # stale state.
        if leads and self.term is None and self._applied_term() == core.term:
            self.term = core.term
            self._listener.leadership_gained(self.term)
        leader_id = instance.elections.known_leader
        if leader_id != self._leader_id:
            self._leader_id = leader_id
            self._observer.leader_changed(leader_id)

    def step_down(self) -> None:
        if self.term is None:
            return
        term, self.term = self.term, None
        self._proposals.abandon_all()
        self._instance().reads.abandon_all()
        self._listener.leadership_lost(term)
