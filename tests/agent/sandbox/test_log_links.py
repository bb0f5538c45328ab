"""Shippers find the output of services and cron runs at stable paths."""

from pathlib import Path

from msgspec.structs import replace

from tests.harness.agent.job_tasks import a_job, order_for
from trimast.agent.core.effects import StartProcess
from trimast.agent.sandbox.log_links import link_logs, remove_finished
from trimast.model.ids import JOBS, AgentId, TaskId, TaskKey
from trimast.model.jobs.process_options import ProcessOptions


def test_links_name_the_task_and_outlive_it_by_one_round(tmp_path: Path) -> None:
    root = tmp_path / "logs"
    run = order_for(a_job())
    order = StartProcess(AgentId("a1"), run.key, run.fence, run.task, "", owner="ann")
    for task_id in ("web.1.2", "batch~2.0.0", "dump~2@2030-01-01T02:30Z.0.0"):
        options = ProcessOptions(is_service=task_id.startswith("web"))
        key = TaskKey(JOBS, TaskId(task_id))
        link_logs(root, replace(order, key=key, options=options), tmp_path / task_id)
    assert (root / "ann/web.1.2.stderr").readlink() == tmp_path / "web.1.2/stderr"
    finished = remove_finished(root, {"web.1.2"}, set())
    assert {link.stem for link in root.glob("*/*")} == {"web.1.2", "dump@2030-01-01T02:30Z.0.0"}
    remove_finished(root, {"web.1.2"}, finished)
    assert {link.stem for link in root.glob("*/*")} == {"web.1.2"}
