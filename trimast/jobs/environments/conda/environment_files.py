"""Reads an environment.yml, and lets rattler choose the versions of its conda packages."""

import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import rattler
import yaml
from rattler.exceptions import GatewayError, InvalidMatchSpecError, SolverError

from trimast.jobs.environments.conda.packages import (
    PLATFORM,
    CondaPackages,
    check_public,
    from_rattler,
    run_coroutine,
)
from trimast.jobs.environments.contents import Contents
from trimast.jobs.environments.credentials import redact
from trimast.jobs.environments.declarations import CannotDescribe, Unsatisfiable, read_text
from trimast.jobs.environments.interpreters import is_isolated

_DEFAULTS: Final = "defaults"
_NO_DEFAULTS: Final = "nodefaults"
_DEFAULT_CHANNELS: Final = (
    "https://repo.anaconda.com/pkgs/main",
    "https://repo.anaconda.com/pkgs/r",
)
_CHANNEL_ALIAS: Final = "https://conda.anaconda.org"
_ASSUMED_SYSTEM: Final = {"__unix": "0", "__linux": "4.18", "__glibc": "2.28"}
"""The virtual packages of agents if this machine does not run Linux. pixi assumes the same."""
_CHARS_SHOWN: Final = 3_000


class EnvironmentFile:
    """An environment.yml. Methods raise CannotDescribe.

    Attributes:
        pip_lines: Its pip section, as lines of a requirements file beside it.
    """

    def __init__(self, path: Path, contents: Contents) -> None:
        settings = Path(os.path.expanduser(os.environ.get("CONDARC") or "~/.condarc"))
        contents.depend_on("text", path, settings)
        self._path = path
        self._contents = contents
        self._declared = _read_yaml(path)
        self._settings = _read_yaml(settings)
        self._specs: list[rattler.MatchSpec] = []
        self.pip_lines: list[str] = []
        dependencies = self._declared.get("dependencies")
        if not isinstance(dependencies, list):
            raise CannotDescribe(f"{path} is no conda environment: it lacks a list `dependencies`")
        for entry in dependencies:
            if isinstance(entry, dict) and entry.keys() == {"pip"}:
                self.pip_lines += map(str, entry["pip"] or ())
                self._add_spec("pip")
            else:
                self._add_spec(str(entry))

    def solve(self, python: str, prefix: Path) -> CondaPackages:
        """Return the packages.

        Args:
            python: The job's request for a version, or "".
            prefix: The user's environment, whose packages are chosen wherever the file allows it.
        """
        if python:
            self._add_spec(f"python={python}" if python[0].isdecimal() else f"python {python}")
        self._contents.is_locked = False
        try:
            records = run_coroutine(self._solve(self._list_installed(prefix)))
        except SolverError as error:
            reason = redact(str(error))[:_CHARS_SHOWN].rstrip()
            raise Unsatisfiable(f"{self._path} has no solution for {PLATFORM}:\n{reason}") from None
        except GatewayError as error:
            raise CannotDescribe(
                f"a channel of {self._path} is unreachable, or needs a login, which agents do not"
                f" get: {redact(str(error))}"
            ) from None
        return from_rattler(records, self._declared.get("variables") or {})

    def _add_spec(self, text: str) -> None:
        try:
            self._specs.append(rattler.MatchSpec(text))
        except InvalidMatchSpecError as error:
            raise CannotDescribe(redact(f"{self._path}: {text!r} is invalid: {error}")) from None

    def _list_installed(self, prefix: Path) -> list[rattler.RepoDataRecord]:
        if not is_isolated(prefix):
            return []
        self._contents.depend_on("tree", prefix / "conda-meta")
        records = map(rattler.PrefixRecord.from_path, prefix.glob("conda-meta/*.json"))
        return [record for record in records if record.subdir in (PLATFORM, "noarch")]

    async def _solve(self, installed: list[rattler.RepoDataRecord]) -> list[rattler.RepoDataRecord]:
        # This client has no logins, so it sees what agents will see.
        gateway = rattler.Gateway(client=rattler.Client([rattler.networking.RetryMiddleware()]))
        solve = partial(
            rattler.solve,
            await self._list_channels(gateway),
            gateway=gateway,
            locked_packages=installed,
            platforms=[rattler.Subdir(PLATFORM), rattler.Subdir("noarch")],
            virtual_packages=_list_virtual_packages(),
            add_pip_as_python_dependency=True,
        )
        # Like conda, prefer the first channel that has a package, but do not insist on it.
        with suppress(SolverError):
            return await solve(self._specs)
        solve = partial(solve, channel_priority=rattler.ChannelPriority.Disabled)
        with suppress(SolverError):
            return await solve(self._specs)
        # The builds in an export are those of its author's platform and channels.
        records = await solve([_remove_build(spec) for spec in self._specs])
        replaced = [spec for spec in self._specs if not any(map(spec.matches, records))]
        self._contents.warnings.append(
            f"{self._path.name} names builds that cannot be installed on {PLATFORM}, such as"
            f" {replaced[0]}; the job gets other builds of the same versions"
        )
        return records

    async def _list_channels(self, gateway: rattler.Gateway) -> list[str]:
        """Return the URLs of the channels, in the order of their priority."""
        names = list(map(str, self._declared.get("channels") or ()))
        if _NO_DEFAULTS not in names:
            names += self._settings.get("channels") or ["conda-forge"]
        urls = []
        for name in dict.fromkeys(names):
            if name == _DEFAULTS:
                urls += await self._list_default_channels(gateway)
            elif name != _NO_DEFAULTS:
                urls.append(self._locate(name))
        urls += [self._locate(spec.channel.base_url) for spec in self._specs if spec.channel]
        return list(dict.fromkeys(urls))

    async def _list_default_channels(self, gateway: rattler.Gateway) -> list[str]:
        """Return Anaconda's channels, or conda-forge where they are blocked, as is common."""
        urls = list(map(self._locate, self._settings.get("default_channels") or _DEFAULT_CHANNELS))
        try:
            await gateway.query(urls, [rattler.Subdir("noarch")], ["pip"], recursive=False)
        except GatewayError:
            self._contents.warnings.append(
                "the channel `defaults` is unreachable, so its packages come from conda-forge"
            )
            return [self._locate("conda-forge")]
        return urls

    def _locate(self, channel: str) -> str:
        url = os.path.expandvars(channel)
        if url.startswith(("/", ".")):
            url = (self._path.parent / url).resolve().as_uri()
        elif "://" not in url:
            alias = self._settings.get("channel_alias") or _CHANNEL_ALIAS
            url = f"{alias.rstrip('/')}/{url}"
        check_public(url)
        return url.rstrip("/")


def _read_yaml(path: Path) -> dict[str, Any]:
    try:
        # This loader leaves all values as strings, so 3.10 does not become 3.1.
        document = yaml.load(read_text(path), yaml.BaseLoader)
    except yaml.YAMLError as error:
        raise CannotDescribe(redact(f"{path} has invalid YAML: {error}")) from None
    return document if isinstance(document, dict) else {}


def _remove_build(spec: rattler.MatchSpec) -> rattler.MatchSpec:
    if spec.build is None:
        return spec
    return rattler.MatchSpec(f"{spec.name.normalized} {spec.version or '*'}")


def _list_virtual_packages() -> list[rattler.GenericVirtualPackage]:
    """Return the properties of this machine, to which CONDA_OVERRIDE_CUDA and the like apply."""
    if rattler.Subdir.current().is_linux:
        detected = rattler.VirtualPackage.detect(rattler.VirtualPackageOverrides.from_env())
        return [package.into_generic() for package in detected]
    versions = dict(_ASSUMED_SYSTEM)
    for name in ("cuda", "glibc"):
        if version := os.environ.get(f"CONDA_OVERRIDE_{name.upper()}"):
            versions[f"__{name}"] = version
    return [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in versions.items()
    ]
