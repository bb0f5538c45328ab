"""Limits the space that each user's files may take in the content store."""

from dataclasses import dataclass
from typing import Final

from trimast.edge.access.client_calls import is_limited, usable_limit
from trimast.edge.access.principal import Principal

ALL_BYTES_MAX: Final = 1024 * 1024 * 1024
CLIENT_BYTES_MAX: Final = ALL_BYTES_MAX // 4


@dataclass(frozen=True, slots=True)
class ContentBudget:
    """The storage limits that apply to an upload.

    Attributes:
        client: The user who owns the jobs that the files are for.
        client_bytes: The limit for that user's files.
        bytes: The limit for the files of all users together, as it applies to this user.
    """

    client: str
    client_bytes: int
    bytes: int


REPLICA_BUDGET: Final = ContentBudget("", ALL_BYTES_MAX, ALL_BYTES_MAX)
"""The budget for copies of files that another master has accepted."""


def budget_for(principal: Principal) -> ContentBudget:
    client_bytes = CLIENT_BYTES_MAX if is_limited(principal) else ALL_BYTES_MAX
    return ContentBudget(principal.by, client_bytes, usable_limit(principal, ALL_BYTES_MAX))
