"""Builds the job for the arguments of `trimast submit`, and runs an instance without a cluster."""

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from trimast.cli.job.scripts import PreparedJob
from trimast.cli.job.submit import _prepare, build_job_fields, submit
from trimast.model.ids import AgentId
from trimast.model.jobs.info import run_info, task_of
from trimast.model.jobs.parser import job_from_fields


def prepare_submission(*arguments: str, is_local: bool = True) -> PreparedJob:
    options = submit.make_context("submit", list(arguments)).params
    fields = build_job_fields(options["command"], options)
    return _prepare(fields, options, is_local=is_local, is_interactive=False)


def run_instance(
    prepared: PreparedJob, sandbox: Path, number: int = 0
) -> subprocess.CompletedProcess[str]:
    """Run the command that the masters would send to an agent, in a session of its own."""
    job = job_from_fields(prepared.job.to_fields())
    command = run_info(job, number, 0, task_of(job, number, 0, AgentId("agent"), ())).command
    with subprocess.Popen(
        command.arguments,
        env={"PATH": os.defpath, "MESOS_SANDBOX": str(sandbox), **dict(command.environment)},
        cwd=sandbox,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            stdout, stderr = process.communicate()
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    return subprocess.CompletedProcess(process.args, process.returncode, stdout, stderr)
