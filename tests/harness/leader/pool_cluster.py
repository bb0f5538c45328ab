"""A leader with pools, whose hooks run until a test finishes them."""

from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.api.pool_routes import PoolSettings, change_pool
from trimast.master.leader.effects import LeaderEffect, RunHook
from trimast.master.leader.events import HookFinished
from trimast.master.registry.pool_records import PoolMachine, Stage
from trimast.master.registry.pools import SetPool
from trimast.master.views.job_explanations import explanation
from trimast.model.ids import AgentId

POOL: dict[str, Any] = {
    "hook": "local",
    "resources": "cpus:4;mem:4096",
    "max": 5,
    "delay": "1s",
    "idle": "3s",
}


@dataclass
class PoolCluster(JobCluster):
    calls: list[RunHook] = field(default_factory=list)

    def _perform(self, effects: list[LeaderEffect]) -> list[LeaderEffect]:
        seen = super()._perform(effects)
        self.calls += [each for each in seen if isinstance(each, RunHook)]
        return seen

    def set_pool(self, name: str = "cpu", **settings: Any) -> None:
        self.decide(SetPool(change_pool(name, None, PoolSettings(**POOL | settings))))

    def finish_hooks(self, error: str = "") -> list[tuple[str, AgentId]]:
        calls, self.calls = self.calls, []
        for call in calls:
            self.feed(HookFinished(call.machine, error))
        return [(call.action, call.machine.id) for call in calls]

    def boot(self, name: AgentId) -> None:
        self.connect(name, an_agent().with_traits(self.registry.pool_machines[name].shape))
        self.wait(50)

    def deliver(self) -> list[AgentId]:
        self.wait(2_000)
        names = [name for _, name in self.finish_hooks()]
        for name in names:
            self.boot(name)
        return names

    @property
    def stages(self) -> list[Stage]:
        return [each.stage for each in self.registry.pool_machines.values()]

    def explain(self) -> str:
        return "\n".join(explanation(self.leader.state, self.job()))

    def put_machine(self, name: AgentId, stage: Stage, **fields: Any) -> PoolMachine:
        """Write a machine of the pool `cpu` into the registry, without telling the leader."""
        shape = self.registry.pools["cpu"].info.shape_of(name)
        machine = replace(PoolMachine(name, "cpu", shape, 0, 0, stage), **fields)
        self.registry.pool_machines[name] = machine
        return machine

    def back_off(self, ms: int) -> None:
        """Let the backoff of the pool `cpu` end after this time."""
        retry_at_ms = self.leader.state.clock_ms(self.now_ms) + ms
        self.registry.pools["cpu"] = replace(self.registry.pools["cpu"], retry_at_ms=retry_at_ms)
