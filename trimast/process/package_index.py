"""Tells uv the package index that a machine is configured with. uv ignores the settings of pip."""

import configparser
import os
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.process.text_files import read_file

FILE_VARIABLES: Final = (
    *("HOME", "XDG_CONFIG_HOME", "XDG_CONFIG_DIRS"),
    *("PIP_CONFIG_FILE", "UV_CONFIG_FILE"),
)
"""The variables that say where the settings files are."""
INDEX_KEYS: Final = ("index", "index-url", "extra-index-url", "no-index")
_DEFAULT_INDEX_VARIABLES: Final = ("UV_DEFAULT_INDEX", "UV_INDEX_URL")
_PASSED_PREFIXES: Final = (
    *("UV_DEFAULT_INDEX", "UV_INDEX", "UV_EXTRA_INDEX_URL"),
    *("UV_FIND_LINKS", "UV_INSECURE_HOST", "UV_OFFLINE", "UV_HTTP_", "UV_SYSTEM_CERTS"),
    *("UV_TORCH_BACKEND", "UV_PYTHON_DOWNLOADS", "UV_PYTHON_INSTALL_MIRROR"),
    *("SSL_CERT_", "SSL_CLIENT_CERT", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"),
)
_CONNECTION_VARIABLES: Final = {
    "SSL_CERT_FILE": "cert",
    "SSL_CLIENT_CERT": "client-cert",
    "ALL_PROXY": "proxy",
}
"""The variables of uv that take the value of a setting of pip as it is."""


def index_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with which uv reaches this machine's index. They may hold passwords.

    The indexes of pip apply unless a variable of uv names the default index, or a `uv.toml` names
    any. This reads files, and ignores those that are unreadable or malformed.
    """
    pip = _read_pip_settings(environ)
    variables = {"UV_SYSTEM_CERTS": "1"}
    has_uv_index = any(environ.get(name) for name in _DEFAULT_INDEX_VARIABLES)
    if not has_uv_index and not _has_index(read_uv_settings(environ)):
        variables |= _translate_indexes(pip)
    if hosts := pip.get("trusted-host", "").split():
        variables["UV_INSECURE_HOST"] = " ".join(hosts)
    for name, setting in _CONNECTION_VARIABLES.items():
        if pip.get(setting):
            variables[name] = pip[setting]
    for name, value in environ.items():
        if value and name.upper().startswith(_PASSED_PREFIXES):
            variables[name] = value
    return variables


def read_uv_settings(environ: Mapping[str, str]) -> str:
    """Return the `uv.toml` of the user or the machine, preferably one with an index, or ""."""
    directories = [_find_user_directory(environ), *_list_system_directories(environ), Path("/etc")]
    paths = [directory / "uv" / "uv.toml" for directory in directories]
    if environ.get("UV_CONFIG_FILE"):
        paths = [Path(environ["UV_CONFIG_FILE"])]
    contents: list[str] = []
    for path in paths:
        with suppress(OSError, ValueError):
            contents.append(read_file(path))
    return max(contents, key=_has_index, default="")


def _has_index(uv_settings: str) -> bool:
    try:
        settings = tomllib.loads(uv_settings)
    except tomllib.TOMLDecodeError:
        return False
    tables = [table for table in (settings, settings.get("pip")) if isinstance(table, dict)]
    return any(table.get(key) for table in tables for key in INDEX_KEYS)


def _translate_indexes(pip: Mapping[str, str]) -> dict[str, str]:
    variables: dict[str, str] = {}
    # pip skips a missing directory, whereas uv would fail.
    locations = pip.get("find-links", "").split()
    links = [link for link in locations if "://" in link or os.path.exists(link)]
    if links:
        variables["UV_FIND_LINKS"] = ",".join(links)
    if pip.get("no-index", "").lower() in {"1", "true", "yes", "on"}:
        # uv has no variable for this, but an index without any package has the same effect.
        if links:
            return variables | {"UV_DEFAULT_INDEX": links[0]}
        return {"UV_OFFLINE": "1"}
    if pip.get("index-url"):
        variables["UV_DEFAULT_INDEX"] = pip["index-url"]
    if extra_indexes := pip.get("extra-index-url", "").split():
        variables["UV_INDEX"] = " ".join(extra_indexes)
        # This is how pip chooses. uv would consider only the first index that knows a name.
        variables["UV_INDEX_STRATEGY"] = "unsafe-best-match"
    return variables


def _read_pip_settings(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the settings of `pip install`, by the names of its options."""
    parser = configparser.RawConfigParser()
    for path in _list_pip_files(environ):
        with suppress(configparser.Error, OSError, ValueError):
            parser.read_string(read_file(path))
    settings: list[tuple[str, str]] = []
    for section in filter(parser.has_section, ("global", "install")):
        settings += parser.items(section)
    for name, value in environ.items():
        if name.startswith("PIP_") and value:
            settings.append((name.removeprefix("PIP_"), value))
    return {name.lower().replace("_", "-"): value.strip() for name, value in settings}


def _list_pip_files(environ: Mapping[str, str]) -> list[Path]:
    """Return the files that pip reads. A later one overrides the earlier ones."""
    named = environ.get("PIP_CONFIG_FILE", "")
    if named == os.devnull:
        return []
    paths = [directory / "pip" / "pip.conf" for directory in _list_system_directories(environ)]
    paths.append(Path("/etc/pip.conf"))
    if os.path.exists(named):
        return [*paths, Path(named)]
    paths.append(_find_home(environ) / ".pip" / "pip.conf")
    paths.append(_find_user_directory(environ) / "pip" / "pip.conf")
    return paths


def _list_system_directories(environ: Mapping[str, str]) -> list[Path]:
    directories = environ.get("XDG_CONFIG_DIRS") or "/etc/xdg"
    return [Path(directory) for directory in directories.split(":")]


def _find_user_directory(environ: Mapping[str, str]) -> Path:
    return Path(environ.get("XDG_CONFIG_HOME") or _find_home(environ) / ".config")


def _find_home(environ: Mapping[str, str]) -> Path:
    return Path(environ.get("HOME") or os.path.expanduser("~"))  # systemd sets no HOME for root.
