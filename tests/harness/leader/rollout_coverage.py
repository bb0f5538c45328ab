"""Records what the rollouts of a random run have met, to show that its invariants were tested."""

from typing import Final

from tests.harness.leader import invariants
from tests.harness.leader.monitors import RegistryMonitor
from tests.harness.leader.random_jobs import UNHEALTHY
from trimast.master.registry.jobs.records import JobRecord, StopReason, VersionRecord
from trimast.master.registry.state import RegistryState
from trimast.model.resources import total_of

SITUATIONS: Final = frozenset(
    {
        *("good update", "passed health check", "unhealthy update", "unschedulable update"),
        *("restart", "scaling", "crash", "drain", "preemption"),
        *("reboot", "failover", "full cluster"),
    }
)
_STOPS: Final = {
    StopReason.RESTARTED: "restart",
    StopReason.DRAINED: "drain",
    StopReason.PREEMPTED: "preemption",
}


class RolloutCoverage(RegistryMonitor):
    """A monitor that also collects the `SITUATIONS`. A fault counts only during a rollout."""

    def __init__(self) -> None:
        super().__init__()
        self.seen: set[str] = set()
        self._values: dict[tuple[str, str], object] = {}

    def check(self, registry: RegistryState, index: int) -> None:
        super().check(registry, index)
        for job in registry.jobs.records.values():
            for version in job.history:
                self._note_verdict(version)
        # A change of one of these values is a situation.
        values: dict[tuple[str, str], object] = {}
        for name in invariants.list_rollouts(registry):
            job = registry.jobs.records[name]
            self._note_instances(registry, job)
            values["scaling", name] = job.info.count
            values["failover", name] = registry.epoch
            for agent_id, agent in registry.agents.items():
                values["reboot", agent_id] = agent.info.boot_id
        for (situation, subject), value in values.items():
            if self._values.get((situation, subject), value) != value:
                self.seen.add(situation)
        self._values = values

    def _note_verdict(self, version: VersionRecord) -> None:
        template = version.info.run.template
        if version.is_proven and version.number > 1:
            self.seen.add("good update")
            if template.health_check is not None:
                self.seen.add("passed health check")
        elif "no agent is large enough" in version.error:
            self.seen.add("unschedulable update")
        elif "health" in version.error and template.command.value == UNHEALTHY:
            self.seen.add("unhealthy update")

    def _note_instances(self, registry: RegistryState, job: JobRecord) -> None:
        for instance in registry.jobs.instances.get(job.info.name, {}).values():
            if instance.stopping is not None and instance.stopping in _STOPS:
                self.seen.add(_STOPS[instance.stopping])
            if instance.failures and instance.version != job.version:
                self.seen.add("crash")
        used = (task.info.resources for task in invariants.holding(registry))
        total = (agent.info.resources for agent in registry.agents.values())
        if 0 < total_of(total).scalar_milli("cpus") <= total_of(used).scalar_milli("cpus"):
            self.seen.add("full cluster")
