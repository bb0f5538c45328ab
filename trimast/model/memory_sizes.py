"""Memory sizes such as `512`, `512M` or `2G`."""

import re
from typing import Final

AMOUNT_MAX: Final = 999_999_999
"""Limit of each scalar resource of an instance."""
SIZE_PATTERN: Final = r"([0-9]{1,9}(?:\.[0-9]{1,3})?)(?:([MGTmgt])(?:i?B|i)?)?"
_UNIT_MIB: Final = {"M": 1, "G": 1024, "T": 1024 * 1024}


def parse_size_mib(text: str) -> float:
    """Return a size in MiB. Units are powers of 1024, as in Slurm and Docker; the default is M.

    Raises:
        ValueError: the string is not a size, or the size is out of range.
    """
    found = re.fullmatch(SIZE_PATTERN, text)
    if found is None:
        raise ValueError(f"{text[:40]!r} is not a valid size (examples: 512, 512M, 2G)")
    size = float(found[1]) * _UNIT_MIB[(found[2] or "M").upper()]
    if not 1 <= size <= AMOUNT_MAX:
        raise ValueError(f"must be from 1 to {AMOUNT_MAX} MiB, not {text!r}")
    return size
