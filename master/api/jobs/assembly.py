"""Builds the routes that submit, retry and roll back jobs."""

from collections.abc import Callable

from trimast.master.api.jobs.cron_routes import CronRoutes
from trimast.master.api.jobs.result_routes import ResultRoutes
from trimast.master.api.jobs.retry_routes import RetryRoutes
from trimast.master.api.jobs.routes import JobRoutes
from trimast.master.api.jobs.stored_files import HoldFiles
from trimast.master.api.jobs.time_limit_routes import TimeLimitRoutes
from trimast.master.api.services.version_routes import VersionRoutes
from trimast.master.auth.secret_cipher import SecretCipher
from trimast.master.duties.channels import Channels
from trimast.master.server.change_watch import ChangeWatch
from trimast.model.policy import ClusterPolicy


def build_job_routes(
    changes: ChangeWatch,
    hold_files: HoldFiles,
    cipher: SecretCipher,
    policy: Callable[[], ClusterPolicy] = ClusterPolicy,
    channels: Channels | None = None,
) -> list[object]:
    """Return the owners of the routes that submit and change jobs."""
    return [
        JobRoutes(changes, hold_files, policy, cipher, channels),
        CronRoutes(),
        ResultRoutes(),
        RetryRoutes(hold_files),
        TimeLimitRoutes(),
        VersionRoutes(hold_files),
    ]
