"""Formats strings for terminals, and validates them as arguments of a program."""

from typing import Final

_LOG_ENTRIES_MAX: Final = 1_000_000_000
"""More entries than any log holds. A larger lag counts the indexes that a restore has skipped."""


def printable(text: str) -> str:
    """Return the string as a single line, with control characters escaped."""
    if text.isprintable():
        return text
    parts: list[str] = []
    for character in text:
        if character.isprintable():
            parts.append(character)
        else:
            parts.append(repr(character)[1:-1])
    return "".join(parts)


def printable_lines(text: str) -> str:
    """Return the string with all control characters except line breaks escaped."""
    return "\n".join(map(printable, text.split("\n")))


def pluralize(number: int, noun: str) -> str:
    """Return a number with its noun, as in "1 agent" and "3 agents"."""
    if number == 1:
        return f"1 {noun}"
    return f"{number} {noun}s"


ARGUMENT_BYTES_MAX: Final = 128 * 1024 - 1
"""Linux refuses programs with a longer argument, or variable with its name (MAX_ARG_STRLEN)."""


def validate_argument(text: str) -> str | None:
    """Return an error if Linux cannot pass this argument or `NAME=VALUE` variable, or None."""
    if "\0" in text:
        return "has a NUL character"
    size_bytes = len(text.encode(errors="surrogatepass"))
    if size_bytes > ARGUMENT_BYTES_MAX:
        return f"has {size_bytes} bytes; Linux allows {ARGUMENT_BYTES_MAX}"
    return None


def is_countable_lag(entries: int) -> bool:
    """Return whether a difference of log indexes is a number of entries that exist."""
    return entries <= _LOG_ENTRIES_MAX


def describe_lag(entries: int) -> str:
    """Return how far a master is behind the leader, to follow the word "is"."""
    if not is_countable_lag(entries):
        return "waiting for a snapshot"
    return f"{entries} log entries behind"
