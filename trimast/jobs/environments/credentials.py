"""Finds the credentials for package sources, and keeps them out of jobs and messages."""

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final
from urllib.parse import quote, urlsplit

from trimast.jobs.environments.declarations import PYPROJECT, normalize_name, read_toml

_URL: Final = re.compile(r"https?://[^\s\"'`<>]+")
_LONG_DIRECTORY: Final = re.compile(r"/\w{16,}(?=/)")
"""Where a mistake costs nothing, as in a message, each of these is taken for a token."""
_HOST_AND_PATH: Final = re.compile(r"(https?://[^\s/\"'?#]{1,4096})(/[^\s\"'`<>?#,;)]*)")
_PUBLIC_HOSTS: Final = (
    *("/files.pythonhosted.org", "/pypi.org", "/huggingface.co"),
    *("/github.com", ".github.com", ".githubusercontent.com", "/gitlab.com"),
)
"""Their paths have digests and commits, but no tokens."""
_TOKEN_PREFIXES: Final = (".cloudsmith.io", ".fury.io", ".anaconda.org/t")
"""The ends of URLs after which Cloudsmith, Gemfury and Anaconda expect a token."""
_TOKEN_SHAPE: Final = re.compile(r"[\w=~-]{16,4096}")
_WORDS: Final = re.compile(r"[A-Z]{0,3}+[a-z]*+(?:[A-Z][a-z]{2,}+)*+[0-9]{0,8}+[a-z]*+")
_ABBREVIATION_CHARS_MAX: Final = 7
_HIDDEN: Final = "****"
PYPI_PATH: Final = re.compile(r"/packages/[0-9a-f]{2}/[0-9a-f]{2}/[0-9a-f]{60}/")
"""PyPI stores a file under its digest, and its mirrors and proxies keep that path."""


def redact(text: str) -> str:
    """Return a string without the parts of its URLs that may be credentials."""
    return _URL.sub(_redact_url, redact_path_tokens(text))


def redact_path_tokens(text: str) -> str:
    """Return a string without the tokens that some hosted indexes have in the paths of URLs."""
    return _HOST_AND_PATH.sub(_redact_path, text)


def redact_dependencies(metadata: str) -> str:
    """Return the METADATA of a wheel without credentials in the URLs of its dependencies."""
    lines = metadata.splitlines(keepends=True)
    return "".join(redact(line) if line.startswith("Requires-Dist:") else line for line in lines)


def has_credentials(url: str) -> bool:
    return redact(url) != url


def find_logins(text: str) -> list[str]:
    """Return the URLs in a string that have a user, who may be a token."""
    return [url for url in _URL.findall(text) if "@" in url.split("/")[2]]


def add_login(url: str, logins: Iterable[str]) -> str:
    """Return a URL with the user and password of the most similar login for its server.

    Lock files omit the credentials that the project's declarations have.
    """
    target = urlsplit(url)
    matches = [
        login
        for login in map(urlsplit, logins)
        if (login.scheme, login.netloc.rpartition("@")[2]) == (target.scheme, target.netloc)
    ]
    if not matches:
        return url
    path = target.path or "/"
    best = max(matches, key=lambda login: len(os.path.commonpath([login.path or "/", path])))
    return target._replace(netloc=best.netloc).geturl()


def list_poetry_logins(directory: Path) -> Iterator[str]:
    """Yield the sources of a Poetry project with their credentials, which uv does not read."""
    settings = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    poetry_settings = os.environ.get("POETRY_CONFIG_DIR") or f"{settings}/pypoetry"
    poetry = read_toml(directory / PYPROJECT).get("tool", {}).get("poetry", {})
    for source in poetry.get("source", ()):
        name = source.get("name", "")
        stored = read_toml(Path(poetry_settings, "auth.toml")).get("http-basic", {}).get(name, {})
        prefix = f"POETRY_HTTP_BASIC_{normalize_name(name).replace('-', '_').upper()}"
        user = os.environ.get(f"{prefix}_USERNAME", stored.get("username", ""))
        password = os.environ.get(f"{prefix}_PASSWORD", stored.get("password", ""))
        if "url" in source and (user or password):
            login = f"{quote(user, safe='')}:{quote(password, safe='')}"
            yield source["url"].replace("://", f"://{login}@", 1)


def _redact_url(match: re.Match[str]) -> str:
    scheme, _, rest = match[0].partition("://")
    authority, slash, path = rest.partition("/")
    location = authority.rpartition("@")[2] + _LONG_DIRECTORY.sub(f"/{_HIDDEN}", slash + path)
    return f"{scheme}://{location.partition('?')[0]}"


def _redact_path(match: re.Match[str]) -> str:
    url, path = match.groups()
    if url.endswith(_PUBLIC_HOSTS):
        return match[0]
    index_path = PYPI_PATH.split(path)[0]
    for segment in index_path.split("/")[1:]:
        shown = _HIDDEN if _is_token(segment, prefix=url) else segment
        url += f"/{shown}"
    return url + path.removeprefix(index_path)


def _is_token(segment: str, *, prefix: str) -> bool:
    """Return whether a segment of a path is long, and either random or in the place of a token."""
    if not _TOKEN_SHAPE.fullmatch(segment):
        return False
    if prefix.endswith(_TOKEN_PREFIXES):
        return True
    parts = segment.replace("_", "-").split("-")
    return any(len(part) > _ABBREVIATION_CHARS_MAX and not _WORDS.fullmatch(part) for part in parts)
