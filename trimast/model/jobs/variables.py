"""The variables that a batch job inherits from its user; see decision 216."""

from collections.abc import Mapping
from typing import Final

INHERITED_FIELD: Final = "inherited_env"
INHERITED_BYTES_MAX: Final = 120 * 1024
"""Linux allows a single variable little more than this."""
INHERITED_SECRET: Final = "$inherited"
"""The name of the `TaskSecret` that has them. No secret of a user can have this name."""
RESERVED_PREFIXES: Final = ("TRIMAST_", "MESOS_")


def validate_inherited(variables: Mapping[str, str]) -> str | None:
    """Return an error, or None. It names variables, but never quotes a value."""
    for name, value in variables.items():
        if not name or "=" in name or name.startswith(RESERVED_PREFIXES):
            return f"{name[:64]!r} is not a valid name"
        text = name + value
        if "\0" in text or text.encode(errors="replace").decode() != text:
            return f"{name[:64]!r} must be UTF-8 without NUL"
    sizes = {name: len(f"{name}={value} ".encode()) for name, value in variables.items()}
    if sum(sizes.values()) > INHERITED_BYTES_MAX:
        largest = max(sizes, key=sizes.__getitem__)
        return (
            f"your variables exceed {INHERITED_BYTES_MAX >> 10} KiB; unset the largest, which is"
            f" {largest[:64]}, or pass --clean"
        )
    return None
