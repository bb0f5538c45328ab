"""Which jobs hold a lease, so that two of their attempts never write to a shared directory at once.

See docs/decisions/0196-leases.md.
"""

import posixpath
from typing import Final

from trimast.model.jobs.info import JobInfo, has_writable_volume
from trimast.model.task import has_image

LEASE_MS: Final = 120_000
"""How long a task may run after its agent has sent the last request that a leader has granted."""


def needs_lease(job: JobInfo, *, has_shared_mounts: bool) -> bool:
    """Return whether an attempt may get a successor, and can write where that successor writes.

    Args:
        has_shared_mounts: See `MachineReport`. It is that of the attempt's agent at its start.
    """
    policy = job.policy
    if policy.is_service or policy.is_at_most_once or policy.lost_after_ms is None:
        return False
    return _can_write_outside(job, has_shared_mounts=has_shared_mounts)


def writes_without_lease(job: JobInfo, *, has_shared_mounts: bool) -> bool:
    """Return whether an attempt on a lost agent could write beside a successor for any time."""
    if job.policy.lost_after_ms is not None:
        return False
    return _can_write_outside(job, has_shared_mounts=has_shared_mounts)


def _can_write_outside(job: JobInfo, *, has_shared_mounts: bool) -> bool:
    run = job.run
    # A container reaches the mounts of its machine only through volumes.
    if has_shared_mounts and not (has_image(run.template) or job.policy.is_service):
        return True
    if has_writable_volume(run.template):
        return True
    if posixpath.isabs(run.cwd) and not has_image(run.template):
        return True
    for path in (run.options.output, run.options.error):
        if posixpath.isabs(path) and not path.startswith(("/dev/null", "/dev/std")):
            return True
    return run.traits.writes_shared_directory
