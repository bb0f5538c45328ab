"""The recipients of notifications about jobs, and the settings that say how to reach them.

A user names only a recipient. Every address to which a master connects is from the policy.
"""

import re
from typing import Final, Literal, NamedTuple
from urllib.parse import urlsplit

Event = Literal["start", "end", "fail"]
RECIPIENTS_MAX: Final = 10
MAIL: Final = "mail"
"""The channel of all mail addresses. Each chat is a channel of its own."""
CHAT_PREFIX: Final = "chat:"
_CHAT_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,64}")
_ADDRESS: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.+'-]{0,63}@[A-Za-z0-9][A-Za-z0-9.-]{0,188}")
"""Leaves out what could end a header, add a recipient, or route the mail through another host."""
_PORTS: Final = {"smtp": 587, "smtps": 465, "smtp+plain": 25}


class MailServer(NamedTuple):
    scheme: str
    host: str
    port: int


def is_mail_address(text: str) -> bool:
    if _ADDRESS.fullmatch(text) is None:
        return False
    return all(text.replace("@", ".").split("."))


def check_recipient(text: str) -> None:
    """Raise ValueError unless this is a mail address, or names a chat."""
    is_chat = text.startswith(CHAT_PREFIX) and _CHAT_NAME.fullmatch(text.removeprefix(CHAT_PREFIX))
    if not (is_chat or is_mail_address(text)):
        raise ValueError(f"{text!r:.80} is not a recipient (examples: ada@example.org, chat:ops)")


def channel_of(recipient: str) -> str:
    return recipient if recipient.startswith(CHAT_PREFIX) else MAIL


def parse_mail_server(url: str) -> MailServer:
    """Parse the setting `mail_server`. Raises ValueError, which does not quote a password."""
    if "@" in url:
        raise ValueError("must have no user or password; put those into mail_credentials")
    parts = urlsplit(url)
    has_suffix = parts.path.strip("/") or parts.query or parts.fragment
    if parts.scheme not in _PORTS or not parts.hostname or has_suffix:
        raise ValueError("must look like smtp://HOST[:PORT], or begin with smtps or smtp+plain")
    return MailServer(parts.scheme, parts.hostname, parts.port or _PORTS[parts.scheme])


def parse_mail_credentials(text: str) -> tuple[str, str]:
    """Return the user and the password. Raises ValueError, which does not quote them."""
    words = text.strip().split(maxsplit=1)
    if len(words) != 2 or not (text.isascii() and "".join(words).isprintable()):
        raise ValueError("the file must have one line `USER PASSWORD`, in ASCII")
    return words[0], words[1]


def parse_chat_webhooks(text: str) -> dict[str, str]:
    """Return the URL of each recipient such as `chat:ops`. Raises ValueError, which quotes none."""
    urls: dict[str, str] = {}
    for number, line in enumerate(text.split("\n"), 1):
        match line.split():
            case [name, url] if _CHAT_NAME.fullmatch(name) and re.match("https?://[^/]", url):
                urls[CHAT_PREFIX + name] = url
            case [first, *_] if not first.startswith("#"):
                raise ValueError(f"line {number}: expected `NAME https://...`")
            case _:
                pass
    if not urls:
        raise ValueError("the file has no webhooks")
    return urls
