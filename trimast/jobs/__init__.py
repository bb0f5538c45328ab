"""Submit jobs from Python, and wait for their results. This also works in notebooks.

For example::

    from trimast.jobs import submit

    job = submit(["./simulate", "--seed", "{}"], count=1000)
    job.wait()
    for number, output in sorted(job.outputs().items()):
        print(number, output.decode())

The cluster is chosen as in the CLI: it is the only one that is known on this machine, or the one
that TRIMAST_CLUSTER or TRIMAST_MASTERS names. Pass `masters=` to use another one.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from trimast.jobs.adapters import find_own_address, list_draining_agents, upload
    from trimast.jobs.calls.parallel_map import as_completed, map, results  # noqa: A004 - Its own name.
    from trimast.jobs.connections import has_cluster
    from trimast.jobs.errors import (
        CallFailed,
        DiskWasFull,
        FailedInstances,
        JobDiffers,
        JobFailed,
        MixedInputs,
        NeverStarts,
        PartialResults,
        ResultsMissing,
    )
    from trimast.jobs.groups import (
        SubmissionFailed,
        list_jobs,
        states,
        submit_all,
        wait_all,
        wait_any,
    )
    from trimast.jobs.job import Attempt, Calls, Failure, Instance, Job, Progress, submit
    from trimast.net.errors import (
        ClusterError,
        Conflict,
        Denied,
        InvalidRequest,
        NoLeader,
        NotFound,
        OutcomeUnknown,
    )
else:
    _MODULES = {
        "jobs.adapters": ("find_own_address", "list_draining_agents", "upload"),
        "jobs.calls.parallel_map": ("as_completed", "map", "results"),
        "jobs.connections": ("has_cluster",),
        "jobs.errors": (
            "CallFailed",
            "DiskWasFull",
            "FailedInstances",
            "JobDiffers",
            "JobFailed",
            "MixedInputs",
            "NeverStarts",
            "PartialResults",
            "ResultsMissing",
        ),
        "jobs.groups": (
            "SubmissionFailed",
            "list_jobs",
            "states",
            "submit_all",
            "wait_all",
            "wait_any",
        ),
        "net.errors": (
            "ClusterError",
            "Conflict",
            "Denied",
            "InvalidRequest",
            "NoLeader",
            "NotFound",
            "OutcomeUnknown",
        ),
        "jobs.job": ("Attempt", "Calls", "Failure", "Instance", "Job", "Progress", "submit"),
    }

    def __getattr__(name):
        """Import public names lazily, so that the CLI starts fast."""
        from importlib import import_module

        for module, names in _MODULES.items():
            if name in names:
                return getattr(import_module(f"trimast.{module}"), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__():
        return __all__


__all__ = [
    "Attempt",
    "CallFailed",
    "Calls",
    "ClusterError",
    "Conflict",
    "Denied",
    "DiskWasFull",
    "FailedInstances",
    "Failure",
    "Instance",
    "InvalidRequest",
    "Job",
    "JobDiffers",
    "JobFailed",
    "MixedInputs",
    "NeverStarts",
    "NoLeader",
    "NotFound",
    "OutcomeUnknown",
    "PartialResults",
    "Progress",
    "ResultsMissing",
    "SubmissionFailed",
    "as_completed",
    "find_own_address",
    "has_cluster",
    "list_draining_agents",
    "list_jobs",
    "map",
    "results",
    "states",
    "submit",
    "submit_all",
    "upload",
    "wait_all",
    "wait_any",
]
