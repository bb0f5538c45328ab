"""Keeps several copies of a command running, and replaces those that exit.

python -m trimast.examples.keep_running --master 127.0.0.1:5052 --copies 3 -- sleep 10
python -m trimast.examples.keep_running --ports 1 -- sh -c 'python3 -m http.server $PORT'
"""

import argparse
import asyncio
import itertools
import sys
from collections.abc import Sequence

from trimast.framework import (
    NoLeader,
    Offer,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    command_task,
    ports_in,
)


class KeepRunning(Scheduler):
    """Launches a replacement for each missing copy.

    Failovers need no special code: the driver resends lost launches to the next leader, and reports
    those that no longer fit as terminated tasks.

    Args:
        ports: The number of ports per copy, passed in PORT, PORT1, ...
    """

    def __init__(self, command: list[str], copies: int, ports: int = 0) -> None:
        self._command = command
        self._copies = copies
        self._ports = ports
        self._numbers = itertools.count(1)

    def resubscribed(self, driver: SchedulerDriver) -> None:
        print("another leader, the same tasks", file=sys.stderr)

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            left = offer.resources
            tasks = []
            for _ in range(self._copies - len(driver.open_tasks)):
                ports = ports_in(left)[: self._ports]
                task = command_task(f"copy-{next(self._numbers)}", self._command, ports=ports)
                if len(ports) < self._ports or not left.covers(task.resources):
                    break
                for port in ports:
                    print(f"{task.task_id} gets {offer.hostname}:{port}", file=sys.stderr)
                left -= task.resources
                tasks.append(task)
            if tasks:
                driver.launch(offer, tasks)
            else:
                driver.decline(offer)
        if len(driver.open_tasks) >= self._copies:
            driver.suppress()  # No offers are needed until a task exits.

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        print(f"{update.task_id} {update.state} {update.message}", file=sys.stderr)
        if len(driver.open_tasks) < self._copies:
            driver.revive()


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--master", default="127.0.0.1:5052", help="master addresses: host:port,..."
    )
    parser.add_argument("--copies", type=int, default=3)
    parser.add_argument("--ports", type=int, default=0, help="ports per copy, in PORT, PORT1, ...")
    parser.add_argument("command", nargs="+", help="the command to run, after --")
    options = parser.parse_args()
    scheduler = KeepRunning(options.command, options.copies, options.ports)
    async with SchedulerDriver(scheduler, "keep-running", options.master) as driver:
        await driver.stopped()


if __name__ == "__main__":
    try:
        asyncio.run(main())
    except KeyboardInterrupt:
        sys.exit(130)
    except NoLeader as error:
        sys.exit(str(error))
