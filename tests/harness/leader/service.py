"""A leader with a service to update."""

from typing import Any

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import a_report
from trimast.model.ids import AgentId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.task_lifecycle import TaskState

HEALTHY_MS = 10_000


class Service(JobCluster):
    """A service with five instances, which run as soon as they start and stop when asked."""

    surge = "never"

    def deploy(self, program: str = "v1", **fields: Any) -> None:
        described = {"name": "web", "command": [program], "service": True, "count": 5, **fields}
        self.submit(**described | {"update": {"surge": self.surge, **fields.get("update", {})}})

    def settle(self, ms: int = 200, *, fails: str = "") -> None:
        """Let time pass while the agents start and stop instances.

        Args:
            fails: The program whose instances fail at once.
        """
        for _ in range(ms // 100):
            self.end(*self.killed, state=TaskState.KILLED, wait_ms=0)
            for program, task_id in self.programs():
                if fails and program == fails:
                    self.end(task_id, state=TaskState.FAILED, wait_ms=0)
                else:
                    self.run(task_id)
            self.wait(100)

    def run(self, task_id: str) -> None:
        task = self.registry.tasks.get(TaskKey(JOBS, TaskId(task_id)))
        if task is not None and task.state is TaskState.STAGING:
            self.report_running(task.info.task_id, task.fence, task.agent_id)

    def report_running(self, task_id: TaskId, fence: int, agent_id: AgentId) -> None:
        self.sequences[task_id] = sequence = self.sequences.get(task_id, 0) + 1
        report = a_report(
            TaskState.RUNNING,
            sequence,
            fence=fence,
            task_id=task_id,
            agent_id=agent_id,
            framework_id=JOBS,
        )
        self.report_from(agent_id, report)

    def programs(self) -> list[tuple[str, str]]:
        """Return the command and the id of each task that the agents run."""
        running = self.all_running
        found = {run.task.task_id: run.task.command.value for run in self.started}
        return [(found[TaskId(task_id)], task_id) for task_id in running]

    def count(self, program: str) -> int:
        return [found for found, _ in self.programs()].count(program)
