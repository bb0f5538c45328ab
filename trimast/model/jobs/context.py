"""The context of a job: the locale, the time zone and the umask with which its tasks run.

It travels in one variable, which the agent replaces with what its machine supports. It is no part
of what makes two jobs the same. See docs/decisions/0191-the-context-and-inputs-of-a-job.md.
"""

from collections.abc import Mapping
from typing import Final

CONTEXT_VARIABLE: Final = "TRIMAST_CONTEXT"
COMMIT_VARIABLE: Final = "TRIMAST_COMMIT"
DEFAULT_LOCALE: Final = "C.UTF-8"
UMASK: Final = "umask"
"""The key of the umask, in octal digits."""
ZONE_RULE: Final = "zone_rule"
"""The key of the present rule of the time zone, for an agent that lacks the zone's file."""


def is_locale_variable(name: str) -> bool:
    return name in ("LANG", "LANGUAGE") or name.startswith("LC_")


def encode_context(context: Mapping[str, str]) -> str:
    """Return the value of `CONTEXT_VARIABLE`. No valid locale or zone has a space."""
    return " ".join(f"{key}={value}" for key, value in sorted(context.items()) if value)


def decode_context(text: str) -> dict[str, str]:
    return {key: value for key, _, value in (word.partition("=") for word in text.split())}
