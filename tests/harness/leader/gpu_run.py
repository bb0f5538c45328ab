"""Random runs in which jobs compete for whole GPUs and for shares of them."""

from typing import Any

from msgspec.structs import replace

from tests.harness.leader.random_cluster import RandomRun
from tests.harness.leader.random_jobs import ROLES
from trimast.model.agent import AgentInfo
from trimast.model.ids import JobName
from trimast.model.resource_syntax import resources_from_text


class RandomGpuRun(RandomRun):
    """GPUs are the bottleneck, and every job needs some."""

    def _draw_agent(self) -> AgentInfo:
        gpus = self._random.randint(1, 3)
        resources = resources_from_text(f"cpus:4;mem:1500;disk:9;ports:[1-8];gpus:{gpus}")
        return replace(super()._draw_agent(), resources=resources)

    def _submit(self) -> None:
        choice = self._random.choice
        name = JobName(f"job{len(self._jobs)}")
        kinds: tuple[dict[str, Any], ...] = (
            *({}, {"time_limit": "1h"}, {"gang": True}, {"service": True}),
            *({"ports": 1}, {"priority": 50}, {"strategy": "spread"}),
        )
        self._jobs[name] = {
            "name": name,
            "command": ["a"],
            "role": choice(ROLES),
            "cpus": 0.25,
            "memory": 10,
            "gpus": choice((1 / 6, 0.25, 0.34, 0.5, 0.6, 0.6, 1, 1, 2)),
            "count": choice((1, 2, 3, 8)),
            **choice(kinds),
        }
        self._send(self._jobs[name])
