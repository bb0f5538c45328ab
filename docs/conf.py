"""The Sphinx settings of the documentation site, which `make docs` builds."""

import html
import re
from pathlib import Path
from typing import Any

from trimast.model.version import VERSION

project = "Trimast"
release = VERSION
extensions = ["myst_parser"]

html_theme = "furo"
html_show_copyright = False
# `make docs` downloads Mermaid, so that readers of the site need no internet.
html_css_files = ["site.css"]
html_static_path = ["diagrams.js", "site.css", "../.venv/mermaid/mermaid.min.js"]

# The pages are plain Markdown, which is also read in the repository.
myst_heading_anchors = 4
highlight_language = "none"


def _name_repository_pages(_app: Any, page: str, source: list[str]) -> None:
    """Replace links to pages and directories outside the site by their paths in the repository."""
    site = Path(__file__).resolve().parent

    def replace(link: re.Match[str]) -> str:
        target = ((site / page).parent / link[2].partition("#")[0]).resolve()
        is_page = target.is_dir() or (target.suffix == ".md" and target.exists())
        if target.is_relative_to(site) or not is_page:
            return link[0]
        return f"`{target.relative_to(site.parent)}` in the repository"

    source[0] = re.sub(r"\[([^]]+)\]\((\.\./[^)#]+)[^)]*\)", replace, source[0])


def _mark_diagrams(_app: Any, _page: str, source: list[str]) -> None:
    """Turn Mermaid blocks into the elements that diagrams.js draws.

    sphinxcontrib-mermaid imports Mermaid as a module, which browsers refuse for local files.
    """

    def replace(block: re.Match[str]) -> str:
        return f'<pre class="diagram">{html.escape(block[1])}</pre>'

    source[0] = re.sub(r"(?ms)^```mermaid\n(.*?)^```$", replace, source[0])


def _add_diagram_scripts(
    app: Any, _page: str, _template: str, context: dict[str, Any], _doctree: Any
) -> None:
    """Load Mermaid, which is large, only on pages with a diagram."""
    if '<pre class="diagram">' in context.get("body", ""):
        app.add_js_file("mermaid.min.js")
        app.add_js_file("diagrams.js")


def _add_decisions(_app: Any, page: str, source: list[str]) -> None:
    """Put the decisions below their index, which is plain Markdown."""
    if page == "decisions/README":
        source[0] += "\n```{toctree}\n:glob:\n:hidden:\n\n0*\n```\n"


def setup(app: Any) -> None:
    app.connect("source-read", _name_repository_pages)
    app.connect("source-read", _mark_diagrams)
    app.connect("html-page-context", _add_diagram_scripts)
    app.connect("source-read", _add_decisions)
