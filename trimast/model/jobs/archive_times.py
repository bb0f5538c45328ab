"""Keeps the fraction of a file's time in the plain tar header of an archive.

Programs such as make need the fraction. A pax header for it would double the time to write and read
the headers. So it stands in the field for the name of the group, which agents otherwise ignore, and
which cannot begin with a dot.
"""


def split_mtime(mtime_s: float) -> tuple[int, str]:
    """Return the values of the fields for the time and for the name of the group."""
    seconds, fraction = divmod(mtime_s, 1)
    nanoseconds = min(round(fraction * 10**9), 10**9 - 1)
    return int(seconds), f".{nanoseconds:09}"


def join_mtime(seconds: float, group: str) -> float:
    """Return the time of a member of any tar archive, given those two fields."""
    if group.startswith(".") and group[1:].isdecimal():
        return seconds + float(group)
    return seconds
