"""Random runs in which wide jobs starve, and the agents enforce time limits."""

from typing import Any, Final

from tests.harness.leader.random_cluster import RandomRun
from tests.harness.leader.random_jobs import ROLES, parse
from trimast.master.registry.records import TaskRecord
from trimast.model.ids import JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.task_lifecycle import TaskState

_KINDS: Final[tuple[dict[str, Any], ...]] = (
    *({"count": 30, "time_limit": "3s"}, {"count": 20, "time_limit": "8s"}),
    *({"count": 4, "time_limit": "70s", "strategy": "spread"}, {"time_limit": "3m"}),
    {"cpus": 3, "time_limit": "20s"},
    {"cpus": 2, "count": 3, "gang": True, "time_limit": "5s"},
    {"cpus": 1, "count": 8, "gang": True},
)
_VARIATIONS: Final[tuple[dict[str, Any], ...]] = (
    *[{}] * 8,
    *({"priority": 50}, {"kill_grace": "8s"}, {"results": "s3://bucket"}, {"ports": 1}),
    *({"at_most_once": True}, {"volumes": ["db:data:1M"]}, {"service": True, "count": 1}),
)


class RandomBackfillRun(RandomRun):
    """Most tasks run until their time limit, and some start very late."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._runs_at_ms: dict[TaskId, int] = {}
        self._submit_kind({"count": 4, "time_limit": "60s", "strategy": "spread"})
        self._settle(0)
        cpus = sum(info.resources.scalar_milli("cpus") for info in self._agents.values()) // 1000
        self._submit_kind({"count": cpus - self._random.randint(0, 3), "gang": True})
        self._settle(10_000)
        self._submit_kind({"count": 30, "time_limit": self._random.choice(("5s", "35s"))})

    def _submit(self) -> None:
        choice = self._random.choice
        self._submit_kind(choice(_KINDS) | choice(_VARIATIONS) | {"role": choice(ROLES)})

    def _submit_kind(self, kind: dict[str, Any]) -> None:
        name = JobName(f"job{len(self._jobs)}")
        fields = {"name": name, "command": ["a"], "cpus": 1, "kill_grace": "1s", **kind}
        if parse(fields) is not None:
            self._jobs[name] = fields
            self._send(fields)

    def _end_some(self) -> None:
        self.cluster.release_log()
        for task_id in self._reachable_tasks():
            if self._random.random() < 0.05:
                self.cluster.end(task_id, wait_ms=0)

    def _settle(self, wait_ms: int) -> None:
        for _ in range(1 + wait_ms // 1_000):
            for task_id in self._reachable_tasks():
                if task := self.cluster.registry.tasks.get(TaskKey(JOBS, task_id)):
                    self._advance(task)
            super()._settle(700)

    def _advance(self, task: TaskRecord) -> None:
        cluster = self.cluster
        task_id = task.info.task_id
        delay_ms = self._random.choice((*[0] * 7, 15_000, 200_000))
        runs_at_ms = self._runs_at_ms.setdefault(task_id, cluster.now_ms + delay_ms)
        if cluster.now_ms >= runs_at_ms + (task.info.max_completion_ms or 10_000):
            cluster.end(task_id, wait_ms=0)
        elif cluster.now_ms >= runs_at_ms and task.state is TaskState.STAGING:
            cluster.report_from(task.agent_id, cluster.running_report(task))
