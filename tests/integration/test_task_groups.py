"""Tasks of a group run as real processes, share a directory, and terminate together."""

import asyncio
from collections.abc import Sequence

from tests.harness.cluster.status_recorder import Recorder
from trimast.framework import FrameworkInfo, Offer, SchedulerDriver, TaskState, command_task
from trimast.local.cluster_file import ClusterFile


class Together(Recorder):
    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if self.is_launched:
                driver.decline(offer)
            else:
                self.is_launched = True
                driver.launch(offer, self.tasks, group="pair")


def test_tasks_of_a_group_share_a_directory_and_terminate_together(
    shared_cluster: ClusterFile,
) -> None:
    scheduler = Together(
        [
            command_task("gives", "echo hi > group/word; sleep 1000"),
            command_task("takes", "until grep -q hi group/word; do sleep 0.1; done; exit 3"),
        ]
    )

    async def main() -> None:
        framework = FrameworkInfo(name="pair", checkpoint=True)
        async with SchedulerDriver(scheduler, framework, shared_cluster.master_addresses):
            await scheduler.until(TaskState.FAILED, "takes")
            await scheduler.until(TaskState.KILLED, "gives")

    asyncio.run(main())
    assert scheduler.updates["takes"][-1].exit_code == 3
    assert scheduler.updates["gives"][-1].executor_id == "pair"
