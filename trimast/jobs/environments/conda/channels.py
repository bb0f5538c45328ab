"""Resolves the names of channels to URLs, as the user's conda or mamba does.

Anybody can register a name at anaconda.org. So a name must never resolve to that server if a
setting gives it another address, and a setting that cannot be understood is an error.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec
import yaml

from trimast.jobs.environments.conda.packages import check_public
from trimast.jobs.environments.conda.settings import list_settings_files, list_settings_variables
from trimast.jobs.environments.credentials import redact
from trimast.jobs.environments.declarations import CannotDescribe, read_text

ANACONDA_CHANNELS: Final = (
    "https://repo.anaconda.com/pkgs/main",
    "https://repo.anaconda.com/pkgs/r",
)
_CHANNEL_ALIAS: Final = "https://conda.anaconda.org"
_EMPTY: Final = ("", "~", "null")


class ChannelSettings(msgspec.Struct):
    """The settings about channels, under their names in a .condarc."""

    channels: list[str] = []
    default_channels: list[str] = []
    channel_alias: str = ""
    channel_priority: str = ""
    custom_channels: dict[str, str] = {}
    custom_multichannels: dict[str, list[str]] = {}
    mirrored_channels: dict[str, list[str]] = {}

    def locate(self, channel: str, directory: Path) -> list[str]:
        """Return the URLs of a channel, of which a multichannel has several. Raises CannotDescribe.

        Args:
            directory: Where relative paths start.
        """
        channel = os.path.expandvars(channel).rstrip("/")
        multichannels = {"defaults": self.default_channels or list(ANACONDA_CHANNELS)}
        multichannels |= self.custom_multichannels
        members = self.mirrored_channels.get(channel, [])[:1] or multichannels.get(channel)
        # A member of a multichannel can also be named by the path of its URL.
        known = {}
        for urls in multichannels.values():
            for url in map(os.path.expandvars, urls):
                if "://" in url:
                    known[urlsplit(url).path.strip("/")] = url
        known |= self.custom_channels
        return [self._locate_one(member, known, directory) for member in members or [channel]]

    def _locate_one(self, channel: str, known: dict[str, str], directory: Path) -> str:
        location = os.path.expandvars(channel).rstrip("/")
        if not _is_address(location):
            location = self._resolve_name(location, known)
        if "://" not in location:
            location = (directory / os.path.expanduser(location)).resolve().as_uri()
        check_public(location)
        return location

    def _resolve_name(self, name: str, known: dict[str, str]) -> str:
        """Return the address of a name. A label, as in lab/label/dev, is on the server of lab."""
        matches = [key for key in known if f"{name}/".startswith(f"{key.strip('/')}/")]
        if matches:
            key = max(matches, key=len)
            server = os.path.expandvars(known[key]).rstrip("/").removesuffix(f"/{key.strip('/')}")
            if not _is_address(server):
                raise CannotDescribe(redact(f"custom_channels: {known[key]!r} is not a URL"))
            return f"{server}/{name}"
        if name == "local":
            raise CannotDescribe("name the channel `local` by its path, such as ~/conda-bld")
        alias = os.path.expandvars(self.channel_alias or _CHANNEL_ALIAS)
        if not _is_address(alias):
            raise CannotDescribe(redact(f"channel_alias: {alias!r} is not a URL"))
        return f"{alias.rstrip('/')}/{name}"


def read_channel_settings() -> ChannelSettings:
    """Return the merged settings of all files and variables. Raises CannotDescribe."""
    merged: dict[str, Any] = {}
    for origin, document in _read_sources():
        present = {key: value for key, value in document.items() if value not in _EMPTY}
        try:
            settings = msgspec.convert(present, ChannelSettings)
        except msgspec.ValidationError as error:
            raise CannotDescribe(f"{origin} has an invalid setting: {error}; correct it") from None
        for key in present.keys() & ChannelSettings.__struct_fields__:
            value = getattr(settings, key)
            if isinstance(value, list):
                value = list(dict.fromkeys(value + merged.get(key, [])))
            elif isinstance(value, dict):
                value = merged.get(key, {}) | value
            merged[key] = value
    return ChannelSettings(**merged)


def _read_sources() -> Iterator[tuple[str, dict[str, Any]]]:
    for path in list_settings_files():
        yield str(path), read_yaml(path)
    for name, text in list_settings_variables().items():
        key = name.partition("_")[2].lower()
        value: object = text
        if text.startswith(("{", "[")):
            value = _parse_yaml(text, name)
        elif text and key in ("channels", "default_channels"):
            value = [channel.strip() for channel in text.split(",") if channel.strip()]
        yield name, {key: value}


def read_yaml(path: Path) -> dict[str, Any]:
    """Return the mapping in a file, or {} if there is none. Raises CannotDescribe."""
    document = _parse_yaml(read_text(path), str(path))
    return document if isinstance(document, dict) else {}


def _parse_yaml(text: str, origin: str) -> object:
    try:
        # This loader leaves all values as strings, so 3.10 does not become 3.1.
        return yaml.load(text, yaml.BaseLoader)
    except yaml.YAMLError as error:
        raise CannotDescribe(redact(f"{origin} has invalid YAML: {error}")) from None


def _is_address(channel: str) -> bool:
    return "://" in channel or channel.startswith(("/", ".", "~"))
