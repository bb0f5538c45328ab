"""The patterns in the `outputs` of a job."""

from collections.abc import Collection
from fnmatch import fnmatchcase
from itertools import takewhile
from typing import Final

BOTH_STREAMS: Final = "std???"
"""The pattern with which a reader asks for stdout and stderr."""
PATTERN_CHARS_MAX: Final = 4096
CLASSES_MAX: Final = 16
_ESCAPES: Final = ("[*]", "[?]", "[[]")


def validate_pattern(pattern: str) -> str | None:
    """Return an error if a user's pattern would be costly to compile or to match, or None."""
    if len(pattern) > PATTERN_CHARS_MAX:
        return f"must have at most {PATTERN_CHARS_MAX} characters"
    for escape in _ESCAPES:
        pattern = pattern.replace(escape, "_")
    if pattern.count("[") > CLASSES_MAX:
        return f"must have at most {CLASSES_MAX} character classes such as [a-z]"
    if "[" in pattern and sum(not part[:1].isascii() for part in pattern.split("-")) > CLASSES_MAX:
        return f"must have at most {CLASSES_MAX} ranges of characters outside ASCII"
    return None


def matches_output(path: str, pattern: str) -> bool:
    """Return whether a pattern names a file or one of its parents. `*` also matches `/`."""
    return fnmatchcase(path, pattern) or fnmatchcase(path, f"{pattern}/*")


def has_wildcard(pattern: str) -> bool:
    return any(character in pattern for character in "*?[")


def find_literal_prefix(pattern: str) -> str:
    """Return the text with which every match of a pattern begins."""
    return "".join(takewhile(lambda character: not has_wildcard(character), pattern))


def is_within_outputs(pattern: str, outputs: Collection[str]) -> bool:
    """Return whether a reader's pattern can only match outputs. `*` means all outputs."""
    if pattern in ("*", BOTH_STREAMS, *outputs):
        return True
    if has_wildcard(pattern):
        # In a pattern of `outputs`, only `*` is sure to match whatever the reader's wildcard does.
        outputs = [output for output in outputs if not has_wildcard(output.replace("*", ""))]
    return any(matches_output(pattern, output) for output in outputs)


def normalize_output(pattern: str) -> str:
    """Return a pattern of `outputs` without redundant slashes and dots. Raises ValueError."""
    parts = [part for part in pattern.split("/") if part not in ("", ".")]
    if pattern.startswith("/") or ".." in parts or "\0" in pattern or not 0 < len(pattern) <= 1000:
        raise ValueError(
            f"{pattern[:80]!r} must be a path or pattern below the sandbox (examples: model.pt, "
            "plots/, '*.csv')"
        )
    if error := validate_pattern(pattern):
        raise ValueError(f"{pattern[:80]!r} {error}")
    return "/".join(parts) or "*"


def escape_pattern(path: str) -> str:
    """Return a pattern that matches exactly this path."""
    return path.translate(str.maketrans({"*": "[*]", "?": "[?]", "[": "[[]"}))


def unescape_pattern(pattern: str) -> str | None:
    """Return the only path that a pattern matches, or None if it has wildcards."""
    path = pattern
    for escape in _ESCAPES:
        path = path.replace(escape, escape[1])
    if escape_pattern(path) != pattern:
        return None
    return path
