"""Limits how much of the store the files of a client may take."""

from dataclasses import dataclass
from typing import Final

from trimast.edge.access.client_calls import is_limited, usable_limit
from trimast.edge.access.principal import Principal

ALL_BYTES_MAX: Final = 1024 * 1024 * 1024
CLIENT_BYTES_MAX: Final = ALL_BYTES_MAX // 4


@dataclass(frozen=True, slots=True)
class ContentBudget:
    """
    Attributes:
        client: the owner of the jobs that the files are for.
        client_bytes: limit for its files.
        bytes: limit for the files of all clients together, as far as this client may use them.
    """

    client: str
    client_bytes: int
    bytes: int


OF_MASTERS: Final = ContentBudget("", ALL_BYTES_MAX, ALL_BYTES_MAX)
"""For copies of files that another master has accepted."""


def budget_for(principal: Principal) -> ContentBudget:
    client_bytes = CLIENT_BYTES_MAX if is_limited(principal) else ALL_BYTES_MAX
    return ContentBudget(principal.by, client_bytes, usable_limit(principal, ALL_BYTES_MAX))
