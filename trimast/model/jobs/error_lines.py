"""Masks what differs between the messages of failures with the same cause."""

import re
from typing import Final

_VARYING: Final = re.compile(
    r"""
      (?:(?<=tmp/)|(?<=/shm/)) [\w.-]{0,80} \w{6}       # Any entry of a temporary directory.
    | \b (?:tmp|slurm\.) [\w.]{0,20} \w{6}              # Python's tempfile, mktemp and runtime.sh.
    | (?<=[._-]) (?=[a-z]{0,9}[A-Z0-9]) [A-Za-z0-9]{6,10} (?=/)  # A directory NAME.XXXXXX.
    | [0-9a-f]{8} (?:-[0-9a-f]{4}){3} -[0-9a-f]{12}     # A UUID.
    | (?<![a-z0-9]) (?=[a-f]{0,64}[0-9]) [0-9a-f]{8,128} (?![a-z0-9])
    | 0x[0-9a-f]+
    | (?:(?<![\w*])-)? [0-9]+ (?:\.[0-9]+)? (?:e-?[0-9]+)?
    """,
    re.VERBOSE,
)


def mask_varying_parts(text: str) -> str:
    """Return a message with `*` in the place of temporary names, ids, addresses and numbers."""
    return _VARYING.sub("*", text)
