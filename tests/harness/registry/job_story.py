"""A registry with two agents and a job array."""

from tests.harness.leader.job_cluster import an_agent
from tests.harness.registry.story import Story
from trimast.master.registry.agents import AdmitAgent
from trimast.master.registry.jobs.starts import AgentAssignment, StartInstances
from trimast.master.registry.jobs.submission import SubmitJob
from trimast.master.registry.outcome import Applied
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.parser import job_from_fields

JOB = JobName("job")
A1, A2 = AgentId("a1"), AgentId("a2")


def story(count: int = 10) -> Story:
    story = Story()
    for agent_id in (A1, A2):
        story.decide(AdmitAgent(agent_id, an_agent(cpus=2)))
    story.decide(
        SubmitJob(job_from_fields({"name": JOB, "command": "x", "cpus": 1, "count": count}))
    )
    return story


def started(story: Story, *starts: tuple[AgentId, tuple[int, ...]]) -> list[str]:
    on_agents = tuple(AgentAssignment(*start) for start in starts)
    outcome = story.decide(StartInstances(JOB, on_agents))
    assert isinstance(outcome, Applied)
    return [task.info.task_id for task in outcome.tasks]
