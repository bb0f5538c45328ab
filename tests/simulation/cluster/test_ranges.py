"""An array of short instances under random faults: each attempt starts once, and none is lost."""

from collections import Counter
from dataclasses import dataclass

import pytest

from tests.harness.leader.invariants import check_claims
from tests.simulation.cluster.job_story import ASK_AGAIN_MS, JobStory
from tests.simulation.cluster.story import TROUBLE_MS, Story
from tests.simulation.seeds import with_long
from trimast.agent.core.effects import StartProcess
from trimast.master.registry.job_commands.submission import ControlJob, JobAction, SubmitJob
from trimast.model.ids import JOBS, JobName, TaskKey
from trimast.model.jobs.info import task_id_of
from trimast.model.jobs.parser import job_from_fields

JOB = JobName("short")
COUNT = 1_000


@dataclass(slots=True)
class RangeStory(JobStory):
    lost_after: str = "1s"
    results: str = "none"

    def begin(self) -> None:
        Story.begin(self)
        for agent in self.agents:
            agent.processes.measures_runs = True
            agent.store_fails_until_ms = self.world.now_ms + 10_000
            agent.processes.exit_code_of = self._choose_exit_code
            agent.processes.most_ms_of = self._choose_most_ms
        self._ask()
        self.world.after(self.world.random.randint(2_000, TROUBLE_MS // 3), self._cut_power)

    def _cut_power(self) -> None:
        agent = self.world.random.choice(self.agents)
        if agent.is_up:
            self.crash(agent)
            agent.processes.reboot(keeps_exits=self.world.random.random() < 0.5)
            agent.boot_id = "next boot"
            self.world.after(self.world.random.randint(20, 5_000), agent.begin)

    def _choose_exit_code(self, order: StartProcess) -> int:
        return int(order.key.framework_id == JOBS and self.world.random.random() < 0.02)

    def _choose_most_ms(self, _order: StartProcess) -> int:
        return 3_000 if self.world.random.random() < 0.02 else 60

    def _ask(self) -> None:
        check_claims(self.masters.registry_log.state)
        job = self.masters.registry_log.state.jobs.records.get(JOB)
        if job is None:
            fields = {"name": JOB, "command": "x", "count": COUNT, "cpus": 0.5, "memory": 10}
            fields |= {"retries": "always", "lost_after": self.lost_after, "results": self.results}
            self._request(SubmitJob(job_from_fields(fields)))
        elif job.held:
            self._request(ControlJob(JOB, JobAction.RELEASE))
        elif self.world.random.random() < 0.05:
            self._request(ControlJob(JOB, JobAction.HOLD))
        if job is None or job.ended_at_ms is None:
            self.world.after(ASK_AGAIN_MS, self._ask)


@pytest.mark.parametrize(
    ("lost_after", "results"), [("1s", "none"), ("never", "none"), ("1s", "s3://bucket")]
)
@pytest.mark.parametrize("seed", with_long(range(24), short=2))
def test_every_instance_has_the_result_of_one_of_its_attempts(
    seed: int, lost_after: str, results: str
) -> None:
    story = RangeStory(seed, lost_after=lost_after, results=results)
    story.tell()
    starts = Counter[TaskKey]()
    exit_codes: dict[TaskKey, int | None] = {}
    for processes in (agent.processes for agent in story.agents):
        starts.update(launch[0] for launch in processes.starts if launch not in processes.runners)
        exit_codes |= {key: end.exit_code for (key, _), end in processes.ends.items()}
        for runner in processes.runners.values():
            starts.update(runner.started)
            exit_codes |= runner.exit_codes
    jobs = story.masters.registry_log.state.jobs
    assert any(agent.processes.runners for agent in story.agents)
    assert (jobs.records[JOB].done, jobs.claimed, jobs.ranges) == (COUNT, {}, {})
    assert max(starts.values()) == 1
    stored = {key for agent in story.agents for key, _ in agent.uploaded}
    for number in range(COUNT):
        record = jobs.attempts.latest(JOB, number)
        assert record is not None
        key = TaskKey(JOBS, task_id_of(JOB, number, record.attempt))
        assert (starts[key], exit_codes[key]) == (1, 0)
        assert record.is_stored == (key in stored) == (results != "none")
