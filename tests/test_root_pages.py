"""The links of the pages outside `docs/` work. `make docs` checks only those of the site."""

import re
from pathlib import Path

import pytest

from tests.harness.sources import ROOT


def list_anchors(page: Path) -> set[str]:
    """Return the anchors of a page's headings, as repository browsers derive them."""
    headings = re.findall(r"^#+ (.*)", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", sorted(ROOT.glob("*.md")), ids=lambda page: page.name)
def test_each_link_leads_to_a_file_and_a_heading(page: Path) -> None:
    dead_links = []
    for link in re.findall(r"\]\(([^):]+)\)", page.read_text(encoding="utf-8")):
        path, _, anchor = link.partition("#")
        target = ROOT / path if path else page
        if not target.exists() or (anchor and anchor not in list_anchors(target)):
            dead_links.append(link)
    assert dead_links == []
