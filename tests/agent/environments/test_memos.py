import pytest

from trimast.agent.environments.failures import BuildFailed
from trimast.agent.environments.memos import JOB_IDLE_S, FailedBuilds
from trimast.model.ids import TaskId
from trimast.model.jobs.info import InstanceId

FAILURE = BuildFailed("marker")


class Agent:
    """An agent on which every build fails."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.builds = 0
        self._failures = FailedBuilds(lambda: self.now_s)

    def start(self, task_id: str) -> None:
        instance = InstanceId.parse(TaskId(task_id))
        try:
            self._failures.check("digest", instance)
        except BuildFailed:
            pass
        else:
            self.builds += 1
            self._failures.record_build("digest", FAILURE, 60)
        self._failures.record_instance("digest", instance, FAILURE)


def test_a_hundred_instances_on_a_busy_cluster_cause_one_failing_build() -> None:
    agent = Agent()
    for number in range(0, 100, 2):
        agent.start(f"job.{number + 1}.0")
        agent.start(f"job.{number}.0")
        agent.now_s += JOB_IDLE_S / 2
    assert agent.builds == 1


@pytest.mark.parametrize("task_id", ["job.5.1", "other.6.0", "job.0.0"])
@pytest.mark.parametrize(("later_s", "builds"), [(59, 1), (60, 2)])
def test_a_retry_or_a_new_job_builds_again_later(task_id: str, later_s: int, builds: int) -> None:
    agent = Agent()
    agent.start("job.5.0")
    agent.now_s = later_s
    agent.start(task_id)
    assert agent.builds == builds
