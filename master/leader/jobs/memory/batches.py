"""Splits pending work into batches, so that no event loop iteration grows with the cluster."""

from itertools import islice
from typing import TypeVar

_Key = TypeVar("_Key")


def take_batch(pending: dict[_Key, None], limit: int) -> list[_Key]:
    """Remove up to `limit` of the oldest keys from an ordered set, and return them."""
    batch = list(islice(pending, limit))
    for key in batch:
        del pending[key]
    return batch
