"""Decides which stores and objects an agent uses for a job, with its own rights."""

import os
from collections.abc import Sequence

from trimast.agent.results.directory import Destination
from trimast.agent.sandbox.fetcher.job_inputs import find_listed
from trimast.model.jobs.results import ResultPlan
from trimast.stores.errors import StoreError
from trimast.stores.result_store import FILE_SCHEME


def find_destination(
    plan: ResultPlan, stores: Sequence[str], *, account: str, task_uid: int
) -> Destination:
    """Return where the agent writes to the `file://` store of a job. Raises StoreError.

    Args:
        account: The Unix account to which the job's owner is mapped, or "".
        task_uid: The owner of the sandbox.
    """
    root = _find_trusted_root(plan, stores, task_uid)
    return Destination(
        root=root.removeprefix(FILE_SCHEME),
        below=plan.store.removeprefix(root),
        owner=plan.owner_directory,
        account=account or plan.owner_directory,
    )


def _find_trusted_root(plan: ResultPlan, stores: Sequence[str], task_uid: int) -> str:
    """Return the URL below which the agent may write for this job. Raises StoreError."""
    if plan.is_default_store:
        return plan.store
    if listed := find_listed(plan.store, stores):
        return listed
    if task_uid == os.geteuid() and not plan.has_image:
        return plan.store  # The task could write there by itself.
    raise StoreError(
        "the agent writes only to directories that an operator has named; ask for this one to "
        "be added to the agents' --result-stores",
        is_permanent=True,
    )
