"""Builds the routes that submit, retry and roll back jobs."""

from trimast.master.api.jobs.retry_routes import RetryRoutes
from trimast.master.api.jobs.routes import JobRoutes
from trimast.master.api.jobs.stored_files import HoldFiles
from trimast.master.api.version_routes import VersionRoutes
from trimast.master.server.change_watch import ChangeWatch


def build_job_routes(
    changes: ChangeWatch, hold_files: HoldFiles, default_store: str = ""
) -> list[object]:
    """Return the owners of the routes that put the files of jobs to use."""
    return [
        JobRoutes(changes, hold_files, default_store),
        RetryRoutes(hold_files),
        VersionRoutes(hold_files),
    ]
