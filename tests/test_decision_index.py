"""The index of the decisions agrees with their pages."""

import re
from pathlib import Path
from typing import Final

DIRECTORY: Final = Path(__file__).parent.parent / "docs" / "decisions"


def read_entries() -> list[tuple[str, str]]:
    """Return the title and the file name of each entry of the index."""
    index = (DIRECTORY / "README.md").read_text(encoding="utf-8")
    return re.findall(r"(?m)^\* \[(.+?)\]\((.+?)\)$", index)


def read_pages() -> dict[str, str]:
    paths = (path for path in DIRECTORY.glob("*.md") if path.name != "README.md")
    return {path.name: path.read_text(encoding="utf-8") for path in paths}


def test_the_index_lists_each_decision_once_with_its_title() -> None:
    listed = [(name, f"# {title}") for title, name in read_entries()]
    existing = [(name, page.splitlines()[0]) for name, page in read_pages().items()]
    assert sorted(listed) == sorted(existing)


def test_the_pages_link_only_to_decisions_that_exist() -> None:
    pages = read_pages()
    for name, page in pages.items():
        assert set(re.findall(r"\]\((\d{4}-[^)#]+)", page)) <= pages.keys(), name
