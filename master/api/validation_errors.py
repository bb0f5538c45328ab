"""Translates the messages of msgspec, which name Python's types, into words for users."""

from typing import Final

from msgspec import ValidationError

_WORDS: Final = {
    "Expected ": "it must be ",
    "`int`": "a whole number",
    "`float`": "a number",
    "`str`": "a string",
    "`bool`": "true or false",
    "`array`": "a list",
    "`object`": "an object",
    "`null`": "null",
    "`date`": "a date",
    " of length ": " with a length ",
    "<=": "of at most",
    ">=": "of at least",
    ", got ": ", not ",
    "Object missing required field": "it lacks the field",
    "Object contains unknown field": "it has the unknown field",
    "Invalid enum value": "it cannot be",
    "Invalid RFC3339 encoded date": "it must be a date such as 2027-01-31",
}


def explain_validation_error(error: ValidationError) -> str:
    """Return, for example, `count: it must be a whole number of at most 10000`."""
    problem, _, path = str(error).partition(" - at `$")
    problem = problem.replace(" | ", "` or `")
    for jargon, words in _WORDS.items():
        problem = problem.replace(jargon, words)
    field = path.removeprefix(".").removesuffix("`")
    return f"{field}: {problem}" if field else problem
