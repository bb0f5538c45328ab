"""Decides what a build learns about the machine's package index.

A build runs code that its user chooses, so it discloses all that it gets. It therefore gets
credentials only if its user can read them anyway, or if the operator has set `package_index`.
"""

import json
import tomllib
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from trimast.agent.environments.failures import BuildFailed
from trimast.agent.launcher.messages import User
from trimast.process.package_index import (
    FILE_VARIABLES,
    INDEX_KEYS,
    index_variables,
    read_uv_settings,
)
from trimast.process.user_paths import access_as

_PASSED_KEYS: Final = (
    *INDEX_KEYS,
    *("find-links", "index-strategy", "torch-backend", "allow-insecure-host", "offline"),
    *("http-proxy", "https-proxy", "no-proxy", "no-build", "only-binary"),
    *("python-downloads", "python-install-mirror", "python-downloads-json-url"),
)
"""Other settings in `uv.toml` may hold secrets, or link an environment to an evictable cache."""


class IndexSettings(NamedTuple):
    """The variables of uv, and the contents of its settings file."""

    variables: dict[str, str]
    uv_toml: str


def select_index_settings(
    environ: Mapping[str, str], package_index: str, user: User | None
) -> IndexSettings:
    """Return the settings for a build. This blocks.

    Args:
        environ: The variables of the agent.
        user: The Unix user of the build, or None for that of the agent.

    Raises:
        BuildFailed: The settings are malformed, or have credentials that the user must not see.
        OSError: The agent cannot act as the user.
    """
    if package_index:
        environ = {**environ, "UV_INDEX_URL": "", "UV_DEFAULT_INDEX": package_index}
        disclosed = environ
    else:
        disclosed = {name: environ[name] for name in FILE_VARIABLES if name in environ}
    agent_settings = _read_settings(environ)
    if user is None:
        return agent_settings
    with access_as(*user):
        user_settings = _read_settings(disclosed)
    if _find_credentials(agent_settings) <= _find_credentials(user_settings):
        return agent_settings
    if package_index:
        return user_settings
    # Falling back to PyPI would install a stranger's package in the place of a private one.
    raise BuildFailed(
        "the agent's package index or proxy has credentials that only the agent may read; an"
        " operator must set the agent's --package-index"
        " (see docs/reference/agents.md#the-package-index)"
    )


def _read_settings(environ: Mapping[str, str]) -> IndexSettings:
    try:
        table = tomllib.loads(read_uv_settings(environ))
    except tomllib.TOMLDecodeError as error:
        raise BuildFailed(f"an operator must repair the agent's uv.toml: {error}") from None
    passed = _select_passed(table)
    if isinstance(table.get("pip"), dict):
        passed["pip"] = _select_passed(table["pip"])
    return IndexSettings(index_variables(environ), "\n".join(_format_pairs(passed)))


def _select_passed(table: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in table.items() if key in _PASSED_KEYS}


def _find_credentials(settings: IndexSettings) -> set[str]:
    """Return the names and passwords of accounts, and the URLs that have a user or a query."""
    text = " ".join((settings.uv_toml, *settings.variables.values()))
    credentials = {word for word in text.split() if "@" in word or "?" in word}
    for name, value in settings.variables.items():
        if name.endswith(("_USERNAME", "_PASSWORD")):
            credentials.add(value)
    return credentials


def _format_pairs(table: Mapping[str, Any]) -> list[str]:
    return [f"{_format_toml(key)} = {_format_toml(value)}" for key, value in table.items()]


def _format_toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(_format_pairs(value)) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_format_toml, value)) + "]"
    return json.dumps(value, ensure_ascii=False, default=str)
