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
from trimast.jobs.connections import connect
from trimast.jobs.description import RESERVED_BY_DASK
from trimast.jobs.engines.archive import ARCHIVE, START, pack_worker
from trimast.jobs.environments.workers import WorkerSetup, prepare_workers
from trimast.jobs.fetched import with_only_logs
from trimast.slurm.engines import with_setup

UPLOAD_REUSE_S: Final = 10
_START: Final = f"import gc; gc.disable(); {START}"
_ENV: Final = {"OMP_NUM_THREADS": "1", "MALLOC_TRIM_THRESHOLD_": "65536", "PYTHONHASHSEED": "6640"}
"""As in Dask's own workers: each thread uses one core, and all workers compute the same hashes."""
_log: Final = logging.getLogger(__name__)


class JobTemplate:
    """The fields and files that the jobs of a cluster have in common.

    Args:
        pattern: The pattern of the names of these jobs.
    """

    def __init__(
        self,
        pattern: str,
        python: str | None,
        security: Security,
        options: Mapping[str, Any],
        fields: dict[str, Any],
    ) -> None:
        if reserved := sorted(fields.keys() & RESERVED_BY_DASK):
            raise ValueError(f"{reserved[0]}: does not apply to Dask workers; leave it out")
        self._pattern = pattern
        self._python = python
        self._prologue = fields.pop("job_script_prologue", ())
        self._masters = fields.pop("masters")
        env = {**_ENV, **(fields.get("env") or {})}
        # Workers connect to each other, on ports of their own choice.
        self._fields = {**fields, "env": env, "network": fields.get("network") or "host"}
        tls = {key: getattr(security, key) for key in Security.__slots__}
        tls = {key: value for key, value in tls.items() if isinstance(value, str | bool)}
        self._settings = {"security": tls, "options": options}
        self._lock = threading.Lock()
        self._setup: WorkerSetup | None = None
        self._job: dict[str, Any] = {}
        self._expires_s = 0.0

    def submit(self, name: str, scheduler: str) -> jobs.Job:
        """Submit a worker. The key travels as a file, which only this user's jobs can download."""
        with self._lock:
            if time.monotonic() > self._expires_s:
                self._job = self._upload(scheduler)
                self._expires_s = time.monotonic() + UPLOAD_REUSE_S
        return jobs.submit(name=name, masters=self._masters, **with_only_logs(self._job))

    def _upload(self, scheduler: str) -> dict[str, Any]:
        """Upload the files of a worker, and return the fields of its job."""
        setup = self._prepare()
        settings = json.dumps({**self._settings, "scheduler": scheduler}).encode()
        data = pack_worker(Path(__file__).with_name("worker.py"), {"settings": settings}, setup)
        archive = jobs.upload(data, ARCHIVE, masters=self._masters)
        return {
            **setup.fields,
            "command": with_setup([*setup.python, "-c", _START], self._prologue),
            "uris": [*(setup.fields.get("uris") or ()), archive],
        }

    def _prepare(self) -> WorkerSetup:
        # Workers that run together must have the same code, whatever the user has edited since.
        # Without an unfinished job, however, the masters may have deleted that code.
        if self._setup is None or not jobs.list_jobs(name=self._pattern, masters=self._masters):
            cluster = connect(self._masters)
            self._setup = prepare_workers(
                cluster,
                self._fields,
                python=self._python,
                needs=["distributed"],
                has_prologue=bool(self._prologue),
            )
        return self._setup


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
    except TimeoutError, jobs.NotFound:
        pass
    return ""
