"""The index of the decisions agrees with their pages."""

import re
from pathlib import Path
from typing import Final

DIRECTORY: Final = Path(__file__).parent.parent / "docs" / "decisions"


def read_entries() -> list[tuple[str, str, str]]:
    """Return the title, the file name and the rest of the line for each entry of the index."""
    index = (DIRECTORY / "README.md").read_text(encoding="utf-8")
    return re.findall(r"(?m)^\* \[(.+?)\]\((.+?)\)(.*)$", index)


def read_pages() -> dict[str, str]:
    paths = (path for path in DIRECTORY.glob("*.md") if path.name != "README.md")
    return {path.name: path.read_text(encoding="utf-8") for path in paths}


def parse_mark(markdown: str) -> tuple[str, list[str]] | None:
    """Return the extent to which a decision is superseded, and the file names of its successors."""
    extent = re.search(r"\*\*((?:partly )?superseded)", markdown.lower())
    if extent is None:
        return None
    return extent[1], re.findall(r"\]\((.+?)\)", markdown)


def test_the_index_lists_each_decision_once_with_its_title() -> None:
    listed = [(name, f"# {title}") for title, name, _ in read_entries()]
    existing = [(name, page.splitlines()[0]) for name, page in read_pages().items()]
    assert sorted(listed) == sorted(existing)


def test_a_superseded_decision_names_the_same_successors_in_the_index_and_on_its_page() -> None:
    pages = read_pages()
    for _, name, remark in read_entries():
        mark = parse_mark(remark)
        first_paragraph = pages[name].split("\n\n")[1]
        assert mark == parse_mark(first_paragraph), name
        if mark is not None:
            _, successors = mark
            assert successors, name
            assert set(successors) <= pages.keys(), name
