"""A leader whose agents copy results from each other, when a test lets them."""

from dataclasses import dataclass, field

from msgspec.structs import replace

from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.stored_jobs import StoreCluster
from trimast.master.leader.effects import SendOrder
from trimast.model.agent_link import CopyResults, LinkId, ResultsCopied
from trimast.model.attributes import Attribute
from trimast.model.ids import AgentId, JobName


@dataclass
class CopyingCluster(StoreCluster):
    """Its agents respond to orders in `copy`.

    Attributes:
        copies: The orders to copy that have had no response, each with its link.
    """

    copies: list[tuple[LinkId, CopyResults]] = field(default_factory=list)
    awaits_copies = True

    def _perform(self, effects):
        seen = super()._perform(effects)
        for effect in seen:
            if isinstance(effect, SendOrder) and isinstance(effect.order, CopyResults):
                self.copies.append((effect.link_id, effect.order))
        return seen

    def join(self, name, *, cpus=2, **attributes):
        """Connect an agent on a machine of its own."""
        pairs = tuple(Attribute(*pair) for pair in {"hostname": name, **attributes}.items())
        return self.connect(name, replace(an_agent(cpus), hostname=name, attributes=pairs))

    def compute(self, **fields):
        """Submit a job, and end all its instances."""
        self.submit(**fields)
        while self.all_running:
            self.end(*self.all_running)

    def copy(self, ms=2_000, *, error=""):
        """Let time pass while the agents follow their orders, and return those orders."""
        followed = []
        for _ in range(ms // 100):
            while self.copies:
                link_id, order = self.copies.pop(0)
                numbers = () if error else tuple(result.number for result in order.results)
                self.feed(ResultsCopied(link_id, order.number, numbers, error=error))
                followed.append(order)
            self.wait(100)
        return followed

    def kill(self, name):
        """End an agent with its tasks, and wait until it is unreachable."""
        self.running[AgentId(name)].clear()
        self.disconnect(AgentId(name))
        self.wait(self.settings.agent_timeout_ms + 2_000)

    def holders(self, name="job"):
        """Return the sets of agents that hold the results of a job."""
        return {"+".join(sorted(ids)) for ids in self.registry.jobs.attempts.unstored[name]}

    def cause(self, name="job"):
        scarcity = self.leader.state.transfers.find_under_replication(JobName(name))
        return scarcity and scarcity.cause
