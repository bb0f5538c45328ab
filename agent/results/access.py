"""Decides which stores and objects an agent uses for a job, with its own rights."""

import os
from collections.abc import Sequence
from urllib.parse import unquote, urlsplit

from trimast.agent.results.directory import Destination
from trimast.model.jobs.results import BUCKET_SCHEMES, ResultPlan, owner_directory, owners_in
from trimast.stores.errors import StoreError
from trimast.stores.result_store import FILE_SCHEME


def find_listed(url: str, stores: Sequence[str]) -> str | None:
    """Return the innermost of the stores that contains the URL, or None."""
    containing = (store for store in stores if f"{url}/".startswith(f"{store}/"))
    return max(containing, key=len, default=None)


def check_listed(url: str, stores: Sequence[str]) -> None:
    """Raise StoreError if the operator has listed stores, and none of them contains the URL."""
    if stores and find_listed(url, stores) is None:
        message = f"this agent uses only the stores in its --result-stores: {', '.join(stores)}"
        raise StoreError(message, is_permanent=True)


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


def locate_object(source: str, owner: str, stores: Sequence[str]) -> tuple[str, str] | None:
    """Return the store and key of a URI that is in a bucket or among the owner's results.

    Raises:
        StoreError: The owner must not read it.
    """
    if source.startswith("/"):
        scheme = "file"
    else:
        scheme = source.partition(":")[0].lower()
    if scheme == "file":
        if source.startswith("/"):
            path = source
        else:
            path = unquote(urlsplit(source).path)
        parts = [part for part in path.split("/") if part not in ("", ".")]
    elif scheme in BUCKET_SCHEMES:
        parts = source.partition("://")[2].split("/")
    else:
        return None
    owners = owners_in(parts)
    own_directory = owner_directory(owner)
    if scheme == "file" and not owners:
        return None
    if not parts[1:] or any(map(_is_ambiguous, parts)):
        message = "a part of its path is empty, ends with a dot or has a backslash"
        raise StoreError(message, is_permanent=True)
    if owners - {own_directory}:
        raise StoreError("it is a result of another user", is_permanent=True)
    if scheme != "file":
        check_listed(f"{scheme}://{'/'.join(parts)}", stores)
        return f"{scheme}://{parts[0]}", "/".join(parts[1:])
    at = next(n for n in range(len(parts)) if owners_in(parts[n : n + 2]))
    return f"{FILE_SCHEME}/{'/'.join(parts[:at])}", "/".join(parts[at:])


def _is_ambiguous(part: str) -> bool:
    # Azure ignores a final dot, and takes a backslash for a slash.
    return not part or part.endswith(".") or "\\" in part or "\0" in part
