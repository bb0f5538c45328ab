"""The names of secrets, and how a job refers to them. See docs/guides/secrets.md."""

import re
from typing import Final

VALUE_BYTES_MAX: Final = 64 * 1024
USES_MAX: Final = 32
"""The number of secrets of one job."""
DIRECTORY: Final = "TRIMAST_SECRETS"
"""The variable with the directory of a task's secret files."""
_NAME: Final = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}"
_VARIABLE: Final = r"[A-Za-z_][A-Za-z0-9_]{0,127}"


def validate_secret_name(name: str) -> str | None:
    """Return an error, or None. It does not quote the name, which may be a value by mistake."""
    if re.fullmatch(_NAME, name):
        return None
    return (
        "must have 1 to 128 letters, digits and _.- and must not start with . or -"
        " (example: DB_PASSWORD)"
    )


def validate_variable(name: str) -> str | None:
    """Return an error unless a secret can be delivered in this variable."""
    if not re.fullmatch(_VARIABLE, name):
        return "a variable has only letters, digits and _, and does not start with a digit"
    if re.fullmatch(r"(TRIMAST|MESOS)_.*|PORT[0-9]*", name):
        return f"the variable {name} is reserved"
    return None


def to_variable(value: bytes) -> str | None:
    """Return a value without a BOM or final line breaks, or None if no variable can hold it."""
    if b"\0" in value:
        return None
    try:
        return value.decode("utf-8-sig").rstrip("\r\n")
    except UnicodeDecodeError:
        return None
