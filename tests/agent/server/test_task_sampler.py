"""The CPU use of services."""

import os
from pathlib import Path

from tests.harness.agent.job_tasks import agent_running
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.task_sampler import TaskSampler, _read_process_trees
from trimast.model.ids import LaunchId


def test_the_rate_leaves_out_the_start_of_a_task(tmp_path: Path) -> None:
    state = agent_running(service=True).state
    [task] = state.tasks.values()
    sampler, key = TaskSampler(state, Sandboxes(tmp_path)), LaunchId(task.key, task.fence)
    rates = []
    for now_s, cpu_s in ((10, 4.0), (20, 9.0), (30, 11.5)):
        sampler.record({key: cpu_s}, now_s)
        rates += [each.cpu_milli for each in sampler.sample()]
    assert rates == [None, None, 250]
    assert _read_process_trees({key: os.getpid()})[key] > 0
