"""The subject that gives results and checkpoints their second holders."""

from dataclasses import dataclass

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.results.transfers import Transfers
from trimast.master.leader.scheduler.state import JobScheduler


@dataclass(eq=False)
class Copies(LeaderContext):
    jobs: JobScheduler
    transfers: Transfers
