"""Arguments and variables that Linux passes to a program."""

from typing import Final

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
