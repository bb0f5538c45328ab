"""Reads an environment.yml, and lets rattler choose the versions of its conda packages."""

import os
import re
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import rattler
from rattler.exceptions import GatewayError, InvalidMatchSpecError, SolverError

from trimast.jobs.environments.conda import channels
from trimast.jobs.environments.conda.packages import (
    PLATFORM,
    CondaPackages,
    from_rattler,
    run_coroutine,
)
from trimast.jobs.environments.conda.settings import list_settings_files
from trimast.jobs.environments.contents import Contents
from trimast.jobs.environments.credentials import redact
from trimast.jobs.environments.declarations import CannotDescribe, Unsatisfiable
from trimast.jobs.environments.interpreters import is_isolated

_NO_DEFAULTS: Final = "nodefaults"
_ASSUMED_SYSTEM: Final = {"__unix": "0", "__linux": "4.18", "__glibc": "2.28"}
"""The virtual packages of agents if this machine does not run Linux. pixi assumes the same."""
_CHARS_SHOWN: Final = 3_000


class EnvironmentFile:
    """An environment.yml. Methods raise CannotDescribe.

    Attributes:
        pip_lines: Its pip section, as lines of a requirements file beside it.
    """

    def __init__(self, path: Path, contents: Contents) -> None:
        contents.depend_on("conda settings", path)
        contents.depend_on("text", path, *list_settings_files())
        self._path = path
        self._contents = contents
        self._declared = channels.read_yaml(path)
        self._settings = channels.read_channel_settings()
        self._specs: list[tuple[rattler.MatchSpec, str]] = []
        """Each dependency, and the channel that it names or ""."""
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
            spec = rattler.MatchSpec(os.path.expandvars(text))
        except InvalidMatchSpecError as error:
            raise CannotDescribe(redact(f"{self._path}: {text!r} is invalid: {error}")) from None
        channel = ""
        if spec.channel is not None:
            # rattler takes every name for a channel of anaconda.org.
            is_url = "://" in os.path.expandvars(text)
            channel = spec.channel.base_url if is_url else spec.channel.name or ""
        self._specs.append((spec, channel))

    def _list_installed(self, prefix: Path) -> list[rattler.RepoDataRecord]:
        if not is_isolated(prefix):
            return []
        self._contents.depend_on("tree", prefix / "conda-meta")
        records = map(rattler.PrefixRecord.from_path, prefix.glob("conda-meta/*.json"))
        return [record for record in records if record.subdir in (PLATFORM, "noarch")]

    async def _solve(self, installed: list[rattler.RepoDataRecord]) -> list[rattler.RepoDataRecord]:
        # This client has no logins, so it sees what agents will see.
        gateway = rattler.Gateway(client=rattler.Client([rattler.networking.RetryMiddleware()]))
        specs = [await self._pin_channel(spec, channel, gateway) for spec, channel in self._specs]
        urls = await self._list_channels(gateway)
        urls += [spec.channel.base_url.rstrip("/") for spec in specs if spec.channel]
        # Otherwise, a channel loses its priority for a package if no version there matches.
        specs += [rattler.MatchSpec(spec.name.normalized) for spec in specs]
        solve = partial(
            rattler.solve,
            list(dict.fromkeys(urls)),
            gateway=gateway,
            locked_packages=installed,
            platforms=_list_subdirs(),
            virtual_packages=_list_virtual_packages(),
            channel_priority=rattler.ChannelPriority.Strict,
            add_pip_as_python_dependency=True,
        )
        with suppress(SolverError):
            return await solve(specs)
        # Like conda, prefer the first channel that has a package, but do not insist on it.
        if self._settings.channel_priority != "strict":
            solve = partial(solve, channel_priority=rattler.ChannelPriority.Flexible)
            with suppress(SolverError):
                return await solve(specs)
        # The builds in an export are those of its author's platform and channels.
        records = await solve([_replace_field(spec, "build", "*") for spec in specs])
        replaced = [spec for spec in specs if not any(map(spec.matches, records))]
        raise CannotDescribe(
            f"{self._path.name} names builds that cannot be installed on {PLATFORM}, such as"
            f" {replaced[0]}; to accept other builds, write it with `conda env export --no-builds`"
        )

    async def _list_channels(self, gateway: rattler.Gateway) -> list[str]:
        """Return the URLs of the channels, in the order of their priority."""
        names = list(map(str, self._declared.get("channels") or ()))
        if _NO_DEFAULTS not in names:
            names += self._settings.channels or ["conda-forge"]
        urls = [url for name in names if name != _NO_DEFAULTS for url in self._locate(name)]
        # Many networks block Anaconda's own channels.
        of_anaconda = [url for url in urls if url in channels.ANACONDA_CHANNELS]
        try:
            await gateway.query(of_anaconda, [rattler.Subdir("noarch")], ["pip"], recursive=False)
        except GatewayError:
            raise CannotDescribe(
                f"the channel `defaults` is unreachable; in {self._path.name}, replace it with"
                " `conda-forge` and `nodefaults`, or set `default_channels` to a mirror"
            ) from None
        return urls

    async def _pin_channel(
        self, spec: rattler.MatchSpec, channel: str, gateway: rattler.Gateway
    ) -> rattler.MatchSpec:
        """Return a spec like `lab::tool` with the URL of its channel."""
        if not channel:
            return spec
        # A spec has one channel: of a multichannel, the first member that has the package.
        *earlier, last = self._locate(channel)
        for url in earlier:
            pinned = _replace_field(spec, "channel", url)
            if any(await gateway.query([url], _list_subdirs(), [pinned], recursive=False)):
                return pinned
        return _replace_field(spec, "channel", last)

    def _locate(self, channel: str) -> list[str]:
        return self._settings.locate(channel, self._path.parent)


def _list_subdirs() -> list[rattler.Subdir]:
    return [rattler.Subdir(PLATFORM), rattler.Subdir("noarch")]


def _replace_field(spec: rattler.MatchSpec, name: str, value: str) -> rattler.MatchSpec:
    """Return a spec with another value for a field, if it has that field."""
    field = rf'(?<=[\[,]){name}="[^"]*"'
    return rattler.MatchSpec(re.sub(field, f'{name}="{value}"', spec.to_canonical_string()))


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
