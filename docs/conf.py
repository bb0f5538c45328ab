"""The Sphinx settings of the documentation site, which `make docs` builds."""

import re
from pathlib import Path
from typing import Any

from trimast.model.version import VERSION

project = "Trimast"
release = VERSION
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon", "sphinxcontrib.mermaid"]

html_theme = "furo"
html_show_copyright = False

# The pages are plain Markdown, which is also read in the repository.
myst_heading_anchors = 4
myst_fence_as_directive = ["mermaid"]
default_role = "literal"
highlight_language = "none"

mermaid_height = "auto"
mermaid_fullscreen = False

autodoc_default_options = {"members": True, "undoc-members": True, "member-order": "bysource"}
napoleon_use_ivar = True
suppress_warnings = ["ref.python"]  # Many classes have attributes with the same name.


def _name_repository_pages(_app: Any, page: str, source: list[str]) -> None:
    """Replace links to pages and directories outside the site by their paths in the repository."""
    site = Path(__file__).resolve().parent

    def replace(link: re.Match[str]) -> str:
        target = ((site / page).parent / link[2]).resolve()
        is_page = target.is_dir() or (target.suffix == ".md" and target.exists())
        if target.is_relative_to(site) or not is_page:
            return link[0]
        return f"`{target.relative_to(site.parent)}` in the repository"

    source[0] = re.sub(r"\[([^]]+)\]\((\.\./[^)]+)\)", replace, source[0])


def _join_attribute_names(*arguments: Any) -> None:
    """Write "a/b" for attributes with one description. Sphinx takes the "a" of "a, b" as a type."""
    lines = arguments[-1]
    lines[:] = [re.sub(r"^:ivar [^:]+", lambda it: it[0].replace(", ", "/"), x) for x in lines]


def setup(app: Any) -> None:
    app.connect("source-read", _name_repository_pages)
    app.connect("autodoc-process-docstring", _join_attribute_names, priority=600)  # After napoleon.
