"""The patterns in the `outputs` of a job."""

from fnmatch import fnmatchcase


def matches_output(path: str, pattern: str) -> bool:
    """Return whether a pattern names a file or one of its parents. `*` also matches `/`."""
    return fnmatchcase(path, pattern) or fnmatchcase(path, f"{pattern}/*")


def normalize_output(pattern: str) -> str:
    """Return a pattern of `outputs` without redundant slashes and dots. Raises ValueError."""
    parts = [part for part in pattern.split("/") if part not in ("", ".")]
    if pattern.startswith("/") or ".." in parts or "\0" in pattern or not 0 < len(pattern) <= 1000:
        raise ValueError(
            f"{pattern[:80]!r} must be a path or pattern below the sandbox (examples: model.pt, "
            "plots/, '*.csv')"
        )
    return "/".join(parts) or "*"
