"""Helpers for indexes that map each owner to its keys, in insertion order."""

from typing import TypeVar

_Owner = TypeVar("_Owner")
_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


def add_key(index: dict[_Owner, dict[_Key, None]], owner: _Owner, key: _Key) -> None:
    keys = index.get(owner)
    if keys is None:
        keys = index.setdefault(owner, {})
    keys[key] = None


def drop_key(index: dict[_Owner, dict[_Key, _Value]], owner: _Owner, key: _Key) -> None:
    """Remove a key if it is present, and remove its owner if no keys remain."""
    keys = index.get(owner)
    if keys is not None and key in keys:
        del keys[key]
        if not keys:
            del index[owner]


def keep_newest(records: dict[_Key, _Value], most: int) -> None:
    while len(records) > most:
        del records[next(iter(records))]
