"""Runs two frameworks of the earlier build during the update, with long and with short tasks.

`trimast` is imported from that build, since frameworks are updated last. Says "running" once all
long tasks run, and launches short ones until stdin is closed.
"""

import asyncio
import sys
from collections import Counter
from pathlib import Path
from random import Random

from tests.harness.cluster import ledger_tasks, long_task
from trimast.local.lifecycle import cluster_in

LONG_TASKS = 4
SHORT_TASKS_LAST_S = 10.0


async def launch_until_told(directory: Path) -> None:
    cluster = cluster_in(directory)
    ledger = directory / "short.ledger"
    holder = long_task.TaskHolder(LONG_TASKS, directory / "long.ledger")
    writer = ledger_tasks.Writer(ledger, Random(1), lasts_s=SHORT_TASKS_LAST_S)
    async with (
        long_task.driver_for(holder, cluster),
        ledger_tasks.driver_for(writer, cluster),
    ):
        processes = await long_task.all_started(holder)
        print("running", flush=True)
        await asyncio.to_thread(sys.stdin.read)
        writer.is_enough = True
        await writer.until_over()
        holder.assert_untouched(processes)
    did = ledger_tasks.ledger_of(ledger)
    ends = Counter(
        ledger_tasks.check(name, run, did.get(name, [])) for name, run in writer.runs.items()
    )
    print(f"{len(processes)} long tasks untouched; short tasks: {dict(ends)}")


if __name__ == "__main__":
    asyncio.run(launch_until_told(Path(sys.argv[1])))
