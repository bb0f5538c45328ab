"""Listings show which task has which GPU."""

from msgspec.structs import replace

from master.views.rows import agent_rows, task_rows
from tests.master.led_cluster import AGENT_INFO, TASK, LedCluster, a_report, a_task
from trimast.model.resources import Resources
from trimast.model.status_update import GPUS_LABEL
from trimast.model.task_lifecycle import TaskState


def test_tasks_and_agents_show_gpus_until_the_task_has_ended() -> None:
    cluster = LedCluster()
    gpus = Resources.of({"cpus": 1_000, "mem": 512_000, "gpus": 2_000})
    cluster.agent_connects(info=replace(AGENT_INFO, resources=gpus))
    cluster.framework_subscribes()
    fence = cluster.running_task(a_task(resources=gpus))
    assert shown(cluster) == ("", "")
    report = a_report(TaskState.RUNNING, 2, fence=fence)
    cluster.report(replace(report, labels=((GPUS_LABEL, "2,10"),)))
    assert shown(cluster) == ("2,10", f"2: {TASK}, 10: {TASK}")
    cluster.report(a_report(TaskState.FINISHED, 3, fence=fence))
    assert shown(cluster)[1] == ""


def shown(cluster: LedCluster) -> tuple[str, str]:
    [agent] = agent_rows(cluster.registry)
    [task] = task_rows(cluster.registry, None, completed=False)
    assert task is not None
    return task.gpus, agent.gpus
