"""Looks up commands in the documentation, so that the drill fails if a page is wrong."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

DOCS: Final = Path(__file__).parents[2] / "docs"
_CODE: Final = re.compile(r"^ *```sh\n(.*?)^ *```$|^ *```\w*\n.*?^ *```$|`([^`]+)`", re.M | re.S)
_PLACEHOLDER: Final = re.compile(r"(?<![\w$-])(?!TRIMAST_)[A-Z][A-Z_]+\b")


@dataclass(frozen=True, slots=True)
class Section:
    """The text below a heading, up to the next heading."""

    title: str
    text: str

    def commands(self) -> list[str]:
        """Return each `sh` block as a whole, and each code span."""
        found = _CODE.findall(self.text)
        return [block.strip() or " ".join(span.split()) for block, span in found if block or span]

    def command(self, words: str, **values: object) -> str:
        """Return the first command that contains the words, with its placeholders replaced."""
        found = [each for each in self.commands() if words in each and " " in each]
        assert found, f"{self.title} has no command with {words!r}"
        return fill_in(found[0], **values)

    def line(self, words: str, **values: object) -> str:
        """Like `command`, for a block whose lines are alternatives."""
        lines = [line for each in self.commands() for line in each.splitlines() if words in line]
        assert lines, f"{self.title} has no command with {words!r}"
        return fill_in(lines[0], **values)

    def item(self, label: str) -> Section:
        """Return the item of a list that begins with this label in bold."""
        found = re.search(rf"\*\*{label}\b.*?(?=^(?:-|\d\.) \*\*|\Z)", self.text, re.M | re.S)
        assert found, f"{self.title} has no item {label!r}"
        return Section(f"{self.title}, {label}", found[0])


def section(page: str, heading: str) -> Section:
    text = (DOCS / f"{page}.md").read_text(encoding="utf-8")
    found = re.search(rf"^##+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", text, re.M | re.S)
    assert found, f"{page}.md has no section {heading!r}"
    return Section(f"{page}.md, {heading}", found[1])


def remedy(alert: str) -> Section:
    return section("guides/runbook", alert).item("Remedy")


def fill_in(command: str, **values: object) -> str:
    """Replace all placeholders, which are the words in upper case."""
    missing = set(_PLACEHOLDER.findall(command)) - values.keys()
    assert not missing, f"the drill has no value for {missing} in: {command}"
    return _PLACEHOLDER.sub(lambda found: str(values[found[0]]), command)
