"""The Trimast job of a Dask worker."""

import asyncio
import json
import logging
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from distributed import Security, Status
from distributed.deploy.spec import ProcessInterface

from trimast import jobs
from trimast.slurm.engines import with_setup

UPLOAD_REUSE_S: Final = 10
_START: Final = (
    "import gc, os, runpy; gc.disable(); "
    "runpy.run_path(os.environ['MESOS_SANDBOX'] + '/dask-worker.py', run_name='__main__')"
)
_ENV: Final = {"OMP_NUM_THREADS": "1", "MALLOC_TRIM_THRESHOLD_": "65536", "PYTHONHASHSEED": "6640"}
"""As in Dask's own workers: each thread uses one core, and all workers compute the same hashes."""
_RESERVED: Final = {"array", "count", "cron", "gang", "items", "kill_signal", "service"}
_log: Final = logging.getLogger(__name__)


class JobTemplate:
    """The fields and files that the jobs of a cluster have in common."""

    def __init__(
        self, python: str, security: Security, options: Mapping[str, Any], **fields: Any
    ) -> None:
        if reserved := sorted(fields.keys() & _RESERVED):
            raise ValueError(f"{reserved[0]}: does not apply to Dask workers; leave it out")
        self._command = with_setup([python, "-c", _START], fields.pop("job_script_prologue", ()))
        self._fields = {**fields, "env": {**_ENV, **(fields.get("env") or {})}}
        tls = {key: getattr(security, key) for key in Security.__slots__}
        tls = {key: value for key, value in tls.items() if isinstance(value, str | bool)}
        self._settings = {"security": tls, "options": options}
        self._lock = threading.Lock()
        self._uris: list[dict[str, Any]] = []
        self._expires_s = 0.0

    def submit(self, name: str, scheduler: str) -> jobs.Job:
        """Submit a worker. The key travels as a file, which only this user's jobs can download."""
        with self._lock:
            if time.monotonic() > self._expires_s:
                settings = json.dumps({**self._settings, "scheduler": scheduler}).encode()
                program = Path(__file__).with_name("worker.py").read_bytes()
                self._uris = [
                    jobs.upload(settings, "dask-settings.json", masters=self._fields["masters"]),
                    jobs.upload(program, "dask-worker.py", masters=self._fields["masters"]),
                ]
                self._expires_s = time.monotonic() + UPLOAD_REUSE_S
        fields = {**self._fields, "uris": [*(self._fields.get("uris") or ()), *self._uris]}
        return jobs.submit(self._command, name=name, **fields)


class WorkerJob(ProcessInterface):  # type: ignore[misc]
    """The job of one worker, as Dask's `SpecCluster` manages it. Both have the same name."""

    def __init__(self, scheduler: str, name: str, cluster: Any, **_size: int) -> None:
        super().__init__()
        self._scheduler = scheduler
        self._name = name
        self._owner = cluster
        self.job: jobs.Job | None = None
        self.has_left = False

    async def start(self) -> None:
        try:
            submit = self._owner.template.submit
            self.job = await asyncio.to_thread(submit, self._name, self._scheduler)
        except (TypeError, ValueError, jobs.ClusterError, jobs.NeverStarts) as error:
            self._owner.on_start_failed(self._name, error)
        await super().start()

    async def close(self) -> None:
        """Cancel the job, which retires its worker. The watchdog does so for a closing cluster."""
        while self.job is not None and self._owner.status == Status.running:
            try:
                if self.has_left and (error := await asyncio.to_thread(find_error, self.job)):
                    _log.warning("A Dask worker has exited: %s", error)
                with suppress(jobs.NotFound):
                    await asyncio.to_thread(self.job.cancel, "its Dask worker is no longer needed")
                break
            except jobs.ClusterError as problem:  # An outage that is longer than a failover.
                _log.warning("Cannot cancel %s yet: %s", self._name, problem)
                await asyncio.sleep(1)
        await super().close()


def find_error(job: jobs.Job) -> str:
    """Return the reason if the job fails within a second, and otherwise an empty string."""
    try:
        job.wait(timeout=1)
    except jobs.JobFailed as error:
        lines = [attempt.last_error_line for attempt in job.attempts[-1:] if attempt.exit_code]
        return "; ".join([str(error), *(line for line in lines if line not in str(error))])
    except (TimeoutError, jobs.NotFound):
        pass
    return ""
