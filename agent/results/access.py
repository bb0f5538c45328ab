"""Decides which stores and objects an agent uses for a job, with its own rights."""

from collections.abc import Sequence
from urllib.parse import unquote, urlsplit

from trimast.model.jobs.results import BUCKET_SCHEMES, owner_directory, owners_in
from trimast.stores.result_store import FILE_SCHEME, StoreError


def find_listed(url: str, stores: Sequence[str]) -> str | None:
    """Return the innermost of the stores that contains the URL, or None."""
    containing = (store for store in stores if f"{url}/".startswith(f"{store}/"))
    return max(containing, key=len, default=None)


def check_listed(url: str, stores: Sequence[str]) -> None:
    """Raise StoreError if the operator has listed stores, and none of them contains the URL."""
    if stores and find_listed(url, stores) is None:
        message = f"this agent uses only the stores in its --result-stores: {', '.join(stores)}"
        raise StoreError(message, is_permanent=True)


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
        raise StoreError("a part of its path is empty, ends with a dot or has a backslash")
    if owners - {own_directory}:
        raise StoreError("it is a result of another user")
    if scheme != "file":
        check_listed(f"{scheme}://{'/'.join(parts)}", stores)
        return f"{scheme}://{parts[0]}", "/".join(parts[1:])
    at = next(n for n in range(len(parts)) if owners_in(parts[n : n + 2]))
    return f"{FILE_SCHEME}/{'/'.join(parts[:at])}", "/".join(parts[at:])


def _is_ambiguous(part: str) -> bool:
    # Azure ignores a final dot, and takes a backslash for a slash.
    return not part or part.endswith(".") or "\\" in part or "\0" in part
