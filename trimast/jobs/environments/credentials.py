"""Finds the credentials for package sources, and keeps them out of jobs and messages."""

import os
import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Final
from urllib.parse import quote, urlsplit

from trimast.jobs.environments.declarations import PYPROJECT, normalize_name, read_toml

URL: Final = re.compile(r"https?://[^\x00-\x20\"'`<>]*[^\x00-\x20\"'`<>,;)\]]")
_URL_PARTS: Final = re.compile(r"(https?://[^/?#]*)([^?#]*)([^#]*)(.*)")
_PUBLIC_DOMAINS: Final = (
    *(".pypi.org", ".pythonhosted.org", ".python.org", ".pypa.io", ".astral.sh", ".piwheels.org"),
    *(".github.com", ".githubusercontent.com", ".github.io", ".gitlab.com", ".bitbucket.org"),
    *(".huggingface.co", ".pytorch.org", ".pyg.org", ".nvidia.com", ".storage.googleapis.com"),
)
"""These accept no tokens in paths."""
_CONDA_DOMAINS: Final = (".anaconda.org", ".anaconda.com", ".prefix.dev")
"""These accept a token only after /t/."""
_PUBLIC_PARAMETERS: Final = frozenset(("rev", "tag", "branch", "subdirectory", "raw", "download"))
_CUSTOMARY_WORDS: Final = frozenset(
    (
        *("", "simple", "+simple", "pypi", "python", "packages", "index", "whl", "wheels", "web"),
        *("artifactory", "api", "nexus", "repository", "root", "mirror", "proxy", "remote"),
        *("virtual", "group", "all", "public", "private", "cpu"),
        *("conda", "forge", "noarch", "linux", "osx", "win", "64", "aarch64", "arm64"),
    )
)
"""Those in the default paths of mirrors, Artifactory, Nexus, devpi and conda channels."""
_FILE_SUFFIXES: Final = (".whl", ".tar.gz", ".tar.bz2", ".conda", ".zip", ".git", ".html")
_HIDDEN: Final = "****"
PYPI_PATH: Final = re.compile(r"/packages/[0-9a-f]{2}/[0-9a-f]{2}/[0-9a-f]{60}/")
"""PyPI stores a file under its digest, and its mirrors and proxies keep that path."""


def redact(text: str) -> str:
    """Return a string without the parts of its URLs that may be credentials."""
    return URL.sub(_redact_url, text)


def redact_location(url: str) -> str:
    """Return the URL of a package source with only those parts of its path that hold no token.

    A token can have any shape, so all that is not known to be public is removed, like the query.
    """
    if "?" not in url and "," not in url:
        # A lock has thousands of PyPI's files, which differ only in their public part.
        if url.startswith("https://files.pythonhosted.org/"):
            return url
        if file := PYPI_PATH.search(url):
            return _redact_location(url[: file.start()]) + url[file.start() :]
    return _redact_location(url)


def redact_dependencies(metadata: str) -> str:
    """Return the METADATA of a wheel without credentials in the URLs of its dependencies."""
    lines = metadata.splitlines(keepends=True)
    return "".join(redact(line) if line.startswith("Requires-Dist:") else line for line in lines)


def has_credentials(url: str) -> bool:
    return redact(url) != url


def find_logins(text: str) -> list[str]:
    """Return the URLs in a string that have a user, who may be a token."""
    return [url for url in URL.findall(text) if "@" in url.split("/")[2]]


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
    url = f"{scheme}://{authority.rpartition('@')[2]}{slash}{path}"
    return redact_location(url.partition("?")[0])


@lru_cache(256)
def _redact_location(url: str) -> str:
    [(origin, path, query, fragment)] = _URL_PARTS.findall(url)
    if _is_public(origin, path):
        parameters = {pair.partition("=")[0] for pair in query[1:].split("&")}
        return url if parameters <= _PUBLIC_PARAMETERS else f"{origin}{path}{fragment}"
    directory, _, filename = path.rpartition("/")
    if not filename.partition("@")[0].endswith(_FILE_SUFFIXES):
        directory = path
        filename = ""
    shown = "/".join(_redact_segment(segment, filename) for segment in directory.split("/"))
    return f"{origin}{shown}{path.removeprefix(directory)}{fragment}"


def _is_public(origin: str, path: str) -> bool:
    if "://" in path:  # Another URL follows.
        return False
    domain = "." + origin.partition("://")[2].rpartition("@")[2]
    if domain.endswith(_CONDA_DOMAINS):
        return "/t/" not in path
    return domain.endswith(_PUBLIC_DOMAINS)


def _redact_segment(segment: str, filename: str) -> str:
    is_variable = segment.startswith("${") and segment.endswith("}")
    if is_variable or _CUSTOMARY_WORDS.issuperset(segment.split("-")):
        return segment
    # The directories of a package and of its version only repeat the name of the file.
    return segment if segment.replace("-", "_") in filename.replace("-", "_").lower() else _HIDDEN
