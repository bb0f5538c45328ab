"""An executor on pymesos: each task writes a line, waits, and is reported as finished.

It exits at the first message of its framework.
"""

import json
import threading
import time
from base64 import b64decode
from pathlib import Path
from typing import Any

from pymesos import Executor, MesosExecutorDriver

LASTS_S = 0.2


class LedgerExecutor(Executor):  # type: ignore[misc]
    def launchTask(self, driver: Any, task: Any) -> None:  # noqa: N802 - pymesos' name
        threading.Thread(target=self._run, args=(driver, task), daemon=True).start()

    def frameworkMessage(self, driver: Any, _data: str) -> None:  # noqa: N802 - pymesos' name
        driver.stop()

    def _run(self, driver: Any, task: Any) -> None:
        tell(driver, task, "TASK_RUNNING")
        line, ledger = json.loads(b64decode(task["data"]))
        with Path(ledger).open("a") as file:
            file.write(f"{line}\n")
        time.sleep(LASTS_S)  # Simulates work.
        tell(driver, task, "TASK_FINISHED")


def tell(driver: Any, task: Any, state: str) -> None:
    status = {"task_id": task["task_id"], "state": state, "timestamp": time.time()}
    driver.sendStatusUpdate(status)


if __name__ == "__main__":
    driver = MesosExecutorDriver(LedgerExecutor())
    driver.run()
