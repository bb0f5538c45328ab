"""Formats strings for terminals, corrects typos, and validates the arguments of a program."""

from collections.abc import Iterable
from typing import Final

_ERROR_CHARS_MAX: Final = 2_000
_SHORT_WORD_CHARS: Final = 4
_TYPO_SIMILARITY_MIN: Final = 0.75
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


def correct_typo(word: str, known: Iterable[str]) -> str | None:
    """Return the known name that a word misspells or abbreviates, or None.

    A wrong suggestion is worse than none: `top` does not mean `stop`, nor `cores` `secrets`.
    """
    from difflib import SequenceMatcher, get_close_matches  # Only errors need this import.

    word = word.lower()
    for name in get_close_matches(word, list(known)):
        # A short word with another first letter is another word.
        if len(word) <= _SHORT_WORD_CHARS and word[0] != name[0]:
            continue
        is_similar = SequenceMatcher(None, name, word).ratio() >= _TYPO_SIMILARITY_MIN
        is_transposed = sorted(word) == sorted(name)
        if is_similar or is_transposed or name.startswith(word):
            return name
    return None


def printable_lines(text: str) -> str:
    """Return the string with all control characters except line breaks escaped."""
    return "\n".join(map(printable, text.split("\n")))


def truncate_error(error: str) -> str:
    """Limit the length of an error message that may quote a client's input.

    The middle is omitted, because the reason often follows the quoted value.
    """
    if len(error) <= _ERROR_CHARS_MAX:
        return error
    half = _ERROR_CHARS_MAX // 2
    return f"{error[: half - len('...')]}...{error[-half:]}"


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


def hide_credentials(uri: str) -> str:
    """Return a URI without its user, password, query and fragment, which may contain secrets."""
    bare = uri.partition("?")[0].partition("#")[0]
    if bare != uri:
        uri = f"{bare}{uri[len(bare)]}***"
    scheme, separator, rest = uri.partition("://")
    authority, slash, path = rest.partition("/")
    if separator and "@" in authority:
        return f"{scheme}://***@{authority.rpartition('@')[2]}{slash}{path}"
    return uri


def redact_urls(text: str) -> str:
    """Apply `hide_credentials` to each URL in a string. A URL ends at a space."""
    start, *parts = text.split("://")
    redacted = [start]
    for part in parts:
        address, space, rest = part.partition(" ")
        redacted += [hide_credentials(f"://{address}"), space, rest]
    return "".join(redacted)
