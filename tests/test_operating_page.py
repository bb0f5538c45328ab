"""The troubleshooting tables of `docs/reference/operations.md` have the messages that users see."""

import re
from pathlib import Path

from tests.harness.sources import ROOT, texts_of

PRODUCT = ("agent", "master", "replication", "trimast")


def quoted_messages() -> list[str]:
    page = (ROOT / "docs" / "reference" / "operations.md").read_text(encoding="utf-8")
    first_columns = re.findall(r"^\| (.*?) \|", page.partition("## Troubleshooting")[2], re.M)
    quoted = re.findall(r"`([^`]+)`", "\n".join(first_columns))
    return [text for text in quoted if " " in text and not text.startswith("trimast ")]


def is_in_sources(message: str, sources: dict[Path, str]) -> bool:
    """Return whether a string matches the message. Parsing is slow, so likely files come first."""
    parts = message.strip("…").split("…")
    pattern = re.compile(".*".join(map(re.escape, parts)))
    words = re.findall(r"\w+", message)
    candidates = [path for path, source in sources.items() if all(word in source for word in words)]
    candidates.sort(key=lambda path: sum(part not in sources[path] for part in parts))
    return any(pattern.search(text) for path in candidates for text in texts_of(path))


def test_messages_in_the_troubleshooting_table_exist() -> None:
    paths = [path for directory in PRODUCT for path in (ROOT / directory).rglob("*.py")]
    sources = {path: path.read_text(encoding="utf-8") for path in paths}
    quoted = quoted_messages()
    assert len(quoted) > 10
    assert [message for message in quoted if not is_in_sources(message, sources)] == []
