"""Escapes control characters in untrusted strings, which could manipulate the terminal."""


def printable(text: str) -> str:
    """Return the string as a single line, with control characters escaped."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else repr(each)[1:-1] for each in text)


def printable_lines(text: str) -> str:
    """Return the string with all control characters except line breaks escaped."""
    return "\n".join(map(printable, text.split("\n")))
