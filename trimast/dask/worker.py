"""The program of a worker's job. It is uploaded, so agents need Dask, but not Trimast."""

import asyncio
import gc
import json
import os
import signal
import sys
from pathlib import Path

from distributed import Security, Status, Worker
from distributed.comm import connect

CONNECT_TIMEOUT_S = 10


async def run_worker(sandbox: Path) -> None:
    """Run a worker until the scheduler closes it or is gone."""
    settings = json.loads((sandbox / "dask-settings.json").read_text())
    address = settings["scheduler"]
    security = Security(**settings["security"])
    try:
        comm = await connect(address, CONNECT_TIMEOUT_S, **security.get_connection_args("worker"))
    except OSError as error:
        sys.exit(
            f"{error.__cause__ or error}\ncannot reach the Dask scheduler at {address}; if its "
            "program still runs, pass a `host` that agents can reach, or open the firewall"
        )
    await comm.close()
    options = {
        "name": os.environ["TRIMAST_JOB"],
        "memory_limit": int(os.environ["TRIMAST_MEMORY_LIMIT_MIB"]) * 2**20,
        "local_directory": str(sandbox),
        "dashboard_address": "127.0.0.1:0",
        "startup_information": {"agent": lambda _: os.environ["MESOS_AGENT_ID"]},
        "death_timeout": 60,
    }
    worker = await Worker(address, security=security, **options | settings["options"])
    worker.http_server.stop()  # It has no authentication.
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    while worker.status not in (Status.closing, Status.closed, Status.failed):
        if stopping.is_set():
            stopping.clear()
            worker.batched_send({"op": "trimast-stopping"})
        await asyncio.sleep(0.1)
    # A regular exit would wait for running calls, whose results nobody can receive.
    sys.stdout.flush()
    os._exit(0)


if __name__ == "__main__":
    gc.freeze()
    gc.enable()  # The command has disabled it, so that the imports are faster.
    asyncio.run(run_worker(Path(os.environ["MESOS_SANDBOX"])))
