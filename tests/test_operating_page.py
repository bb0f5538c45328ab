"""The messages in the troubleshooting table of `docs/operating.md` are those that users see."""

import re

from tests.harness.sources import ROOT, texts_of

PRODUCT = ("agent", "master", "replication", "trimast")


def quoted_messages() -> list[str]:
    page = (ROOT / "docs" / "operating.md").read_text(encoding="utf-8")
    first_columns = re.findall(r"^\| (.*?) \|", page.partition("## Troubleshooting")[2], re.M)
    quoted = re.findall(r"`([^`]+)`", "\n".join(first_columns))
    return [text for text in quoted if " " in text and not text.startswith("trimast ")]


def test_messages_in_the_troubleshooting_table_exist() -> None:
    texts = "\n".join(
        text
        for directory in PRODUCT
        for path in (ROOT / directory).rglob("*.py")
        for text in texts_of(path)
    )
    quoted = quoted_messages()
    assert len(quoted) > 10
    unknown = [
        message
        for message in quoted
        if not re.search(".*".join(map(re.escape, message.strip("…").split("…"))), texts)
    ]
    assert unknown == []
