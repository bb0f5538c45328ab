"""Removes the credentials of package sources from the copies of files that a job gets."""

import os
import re
import tomllib
from collections.abc import Collection
from pathlib import Path
from typing import Final

from trimast.jobs.environments.credentials import URL, redact_location
from trimast.jobs.environments.declarations import (
    CONDA_FILES,
    PIPFILE,
    PIXI_FILES,
    PYPROJECT,
    SETUP_SCRIPT,
    TOOL_LOCKS,
)
from trimast.jobs.selection import Cause, Omission, Selection
from trimast.jobs.upload_archives import LocalFile
from trimast.model.units import MIB

_NAMES: Final = frozenset(
    (
        *(PYPROJECT, PIPFILE, SETUP_SCRIPT, *TOOL_LOCKS, *PIXI_FILES, *CONDA_FILES),
        *("auth.toml", "hatch.toml", "pdm.toml", "poetry.toml", "uv.toml"),
        *(".condarc", "pip.conf", "pip.ini", "setup.cfg", "tox.ini"),
    )
)
_MIXED_FILES: Final = (PYPROJECT, SETUP_SCRIPT, "setup.cfg", "tox.ini")
"""These also have links for readers, and the settings of other programs."""
_PACKAGE_TOOLS: Final = ("uv", "pdm", "pixi", "rye")
_POETRY_TABLES: Final = ("source", "dependencies", "dev-dependencies", "group")
_SOURCE_SETTINGS: Final = (
    *("@", "git+", " -i", " -f", "# url", "#url"),
    *("index", "index-url", "index_url", "find-links", "find_links", "dependency_links"),
)
"""What precedes the URL of a package source, apart from punctuation."""
_BYTES_MAX: Final = 64 * MIB
"""A larger file is data, whatever its name."""
_LOGIN: Final = re.compile(r"(https?://)([^\s/\"'?#]{1,4096})@")
_TOKEN: Final = re.compile(r"([?&][\w-]{0,20}(?i:token|key|sig|signature)=)([^\s\"'&#]{1,4096})")
_PASSWORD: Final = re.compile(r"(password ?= ?[\"'])([^\n\"']{1,4096})")


def redact_files(
    selection: Selection, declarations: Collection[str], named: Collection[str]
) -> Selection:
    """Return a selection whose settings of package tools have no credentials. Raises OSError.

    Args:
        declarations: The paths of the files from which the job's environment was resolved.
        named: The sandbox paths of the job's `files`, which the user wants as they are.
    """
    entries = []
    omissions = list(selection.omissions)
    for entry in selection.entries:
        is_declaration = entry.path in declarations
        if is_declaration and _is_script(entry):
            entries.append(_redact_file(entry))  # Only comments change, so the job lacks nothing.
        elif (is_declaration or _has_settings(entry.name)) and entry.name not in named:
            redacted = _redact_file(entry)
            entries.append(redacted)
            if redacted != entry:
                omissions.append(Omission(entry.path, Cause.CREDENTIALS))
        else:
            entries.append(entry)
    return Selection(entries, omissions)


def _is_script(entry: LocalFile) -> bool:
    return entry.name.endswith(".py") and os.path.basename(entry.name) != SETUP_SCRIPT


def _has_settings(path: str) -> bool:
    if path.rpartition("/")[2] in _NAMES:
        return True
    if not path.endswith((".txt", ".in", ".toml", ".lock")):
        return False
    return any(word in path for word in ("requirements", "constraints", "pylock", ".py.lock"))


def _redact_file(entry: LocalFile) -> LocalFile:
    if not 0 < entry.size <= _BYTES_MAX:
        return entry
    text = Path(entry.path).read_bytes().decode("latin-1")  # This encoding preserves any bytes.
    name = os.path.basename(entry.name)
    redacted = _redact_script(text) if _is_script(entry) else _redact(text, name)
    if redacted == text:
        return entry
    return entry._replace(size=len(redacted), content=redacted.encode("latin-1"))


def _redact_script(text: str) -> str:
    """Redact the comments of a script, a block of which declares its sources (PEP 723)."""
    lines = []
    is_metadata = False
    for line in text.split("\n"):
        if line.rstrip().endswith("# /// script"):
            is_metadata = True
        elif line.rstrip() == "# ///":
            is_metadata = False
        if not line.startswith("#"):
            lines.append(line)
        elif is_metadata:
            lines.append("#" + _redact(line[1:], name=""))
        else:
            lines.append(_redact(line, name=""))
    return "\n".join(lines)


def _redact(text: str, name: str) -> str:
    # A search for a string is much faster than a pattern, and locks have megabytes.
    for sign, pattern in (("@", _LOGIN), ("?", _TOKEN), ("password", _PASSWORD)):
        if sign in text:
            text = pattern.sub(_drop_secret, text)
    is_mixed = name in _MIXED_FILES
    comments = (rest.partition("\n")[0] for rest in text.split("#")[1:])
    if not is_mixed and not any("://" in comment for comment in comments):
        # Each URL is a source, as in a lock, so one pass suffices.
        return URL.sub(lambda match: redact_location(match[0]), text)
    sources = _find_sources(text, is_mixed=is_mixed)
    if name == PYPROJECT:
        sources.update(URL.findall(_format_package_settings(text)))
    redacted = {url: redact_location(url) for url in sources}
    return URL.sub(lambda match: redacted.get(match[0], match[0]), text)


def _find_sources(text: str, *, is_mixed: bool) -> set[str]:
    """Return the URLs of package sources. In comments and mixed files, a setting precedes them."""
    sources = set()
    is_comment = False
    follows_setting = False
    end = 0
    for match in URL.finditer(text):
        gap = text[end : match.start()]
        end = match.end()
        _, newline, line = gap.rpartition("\n")
        is_comment = "#" in line or (is_comment and not newline)
        if setting := gap.rstrip(" \t\r\n\"'=:[(,"):  # Otherwise a list continues.
            follows_setting = setting.lower().endswith(_SOURCE_SETTINGS)
        if follows_setting or "/simple/" in f"{match[0]}/" or not (is_mixed or is_comment):
            sources.add(match[0])
    return sources


def _format_package_settings(pyproject: str) -> str:
    """Return the tables of package tools as a string, or the whole file if it is malformed."""
    try:
        tools = tomllib.loads(pyproject).get("tool", {})
        poetry = tools.get("poetry", {})
        return repr([*map(tools.get, _PACKAGE_TOOLS), *map(poetry.get, _POETRY_TABLES)])
    except tomllib.TOMLDecodeError, AttributeError:
        return pyproject


def _drop_secret(match: re.Match[str]) -> str:
    prefix, secret = match.groups()
    is_variable = secret.rpartition(":")[2].startswith("${")
    return match[0] if is_variable else prefix
