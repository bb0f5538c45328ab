"""Launches tasks with pymesos, an unmodified client of the Mesos HTTP API:
`python -m tests.bench.scale.mesos_client --master HOST:PORT --tasks 20000`.

A launch counts as promised when its ACCEPT was answered with 202. What was promised and never
reported is missing.
"""

import argparse
import asyncio
import logging
import os
import threading
from collections import Counter
from contextlib import suppress
from typing import Any

from pymesos import MesosSchedulerDriver, Scheduler

from tests.bench.scale.figures import publish
from tests.conformance.pymesos.a_scheduler import CONNECTION_ERRORS, ENDS, NEVER_RAN, resources

TASKS_AN_OFFER = 10


class PromisesCounted(MesosSchedulerDriver):  # type: ignore[misc]
    """A pymesos driver that counts its successful ACCEPT calls.

    Attributes:
        promises: number of ACCEPTs that were answered with 202. pymesos also returns without an
            error when it has sent nothing, since it is not connected.
    """

    promises = 0

    def _send(self, body: Any, *arguments: Any, **more: Any) -> Any:
        response = super()._send(body, *arguments, **more)
        self.promises += body["type"] == "ACCEPT"
        return response


class LaunchingScheduler(Scheduler):  # type: ignore[misc]
    """Launches until `tasks` are promised. Ids are never used again.

    Attributes:
        promised: ids whose ACCEPT was answered with 202.
        running: ids that were reported as running.
        ends: number of tasks that finished, or never ran although promised, by state.
    """

    def __init__(self, tasks: int) -> None:
        self._tasks = tasks
        self._launched = 0
        self._lock = threading.Lock()
        self.promised: set[str] = set()
        self.running: set[str] = set()
        self.ends: Counter[str] = Counter()

    def registered(self, driver: Any, framework_id: Any, master: Any) -> None:
        self._ask_about_missing(driver)

    def reregistered(self, driver: Any, master: Any) -> None:
        self._ask_about_missing(driver)

    def resourceOffers(self, driver: Any, offers: Any) -> None:  # noqa: N802 - pymesos' name
        for offer in offers:
            number = min(TASKS_AN_OFFER, self._tasks - len(self.promised))
            if not number:
                self._decline(driver, offer)
                continue
            ids = [f"t-{self._launched + n}" for n in range(number)]
            self._launched += number
            tasks = [
                {
                    "task_id": {"value": task_id},
                    "agent_id": offer["agent_id"],
                    "name": task_id,
                    "resources": resources(cpus=0.01, mem=16),
                    "command": {"value": "sleep 60"},
                }
                for task_id in ids
            ]
            promises = driver.promises
            with suppress(*CONNECTION_ERRORS):
                driver.launchTasks(offer["id"], tasks, {"refuse_seconds": 0})
            if driver.promises > promises:
                with self._lock:
                    self.promised.update(ids)

    def statusUpdate(self, driver: Any, update: Any) -> None:  # noqa: N802 - pymesos' name
        task_id, state = update["task_id"]["value"], update["state"]
        with self._lock:
            if state == "TASK_RUNNING":
                self.running.add(task_id)
            elif state in ENDS or (state in NEVER_RAN and task_id in self.promised):
                self.ends[state] += 1
        with suppress(*CONNECTION_ERRORS):  # Updates are sent until they are acknowledged.
            driver.acknowledgeStatusUpdate(update)

    def figures(self) -> dict[str, Any]:
        with self._lock:
            return {
                "promised": len(self.promised),
                "missing": len(self.promised - self.running),
                "running": len(self.running),
                "ends": dict(self.ends),
            }

    def _ask_about_missing(self, driver: Any) -> None:
        missing = [{"task_id": {"value": each}} for each in self.promised - self.running]
        if missing:
            with suppress(*CONNECTION_ERRORS):  # The next leader is asked again.
                driver.reconcileTasks(missing)

    def _decline(self, driver: Any, offer: Any) -> None:
        with suppress(*CONNECTION_ERRORS):
            driver.declineOffer(offer["id"], {"refuse_seconds": 3600})


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--master", required=True, help="HTTP host:port of any master")
    parser.add_argument("--tasks", type=int, required=True)
    options = parser.parse_args()
    logging.disable()  # pymesos logs a traceback for each lost connection.
    launching = LaunchingScheduler(options.tasks)
    framework = {"name": "pymesos", "user": "root", "checkpoint": True, "failover_timeout": 3600}
    framework["capabilities"] = [{"type": "PARTITION_AWARE"}]
    driver = PromisesCounted(launching, framework, options.master, implicit_acknowledgements=False)
    driver.start()
    asyncio.run(publish(launching.figures))
    os._exit(0)  # The masters are stopped next, so there is no need to unsubscribe.


if __name__ == "__main__":
    main()
