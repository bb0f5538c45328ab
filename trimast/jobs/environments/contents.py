"""The pins and wheels of an environment while it is being resolved, and their archive."""

import io
import os
import sys
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from importlib.metadata import Distribution
from pathlib import Path
from typing import Final, NamedTuple

from packaging.markers import Marker
from packaging.requirements import Requirement

from trimast.jobs.environments.conda.packages import CondaPackages
from trimast.jobs.environments.declarations import normalize_name
from trimast.jobs.environments.inputs import Aspect, Fingerprint, take_fingerprint
from trimast.jobs.environments.python_versions import minor_of
from trimast.jobs.environments.wheels import Member, Wheel, check_size
from trimast.model.jobs.environments import CONDA_DIRECTORY, CONDA_PACKAGES

MACHINE: Final = os.uname().machine if sys.platform == "linux" else "x86_64"
"""The processor that agents are assumed to have."""
_LINUX: Final = {"os_name": "posix", "platform_system": "Linux", "sys_platform": "linux"}


class Pin(NamedTuple):
    """A package in one version or at one URL, with all that is known about its source.

    Attributes:
        index_url: The URL of its index, or "".
        files: The hash of each of its files, by URL.
        installed: The installation on this machine for which the pin stands.
        filenames: The names of its files, which some locks record without URLs.
    """

    requirement: Requirement
    hashes: tuple[str, ...] = ()
    index_url: str = ""
    files: Mapping[str, str | None] = {}
    installed: Distribution | None = None
    filenames: tuple[str, ...] = ()

    @property
    def version(self) -> str:
        return next((clause.version for clause in self.requirement.specifier), "")

    def __str__(self) -> str:
        return " --hash=".join([str(self.requirement), *self.hashes])


@dataclass(slots=True)
class Contents:
    """The result of a resolution; see also `Archive`.

    Attributes:
        conda: The packages that are installed first, or None for a virtual environment.
        pins: By normalized name. Several pins of one name have different markers.
        wheels: By normalized name.
        fallback_index: An open index for agents whose own index lacks a pin, or "".
        fallback_urls: The open URLs of packages for such agents, by normalized name.
        needs_trimast: The requirements name Trimast, for which the running one will stand in.
        is_locked: The same inputs always give the same result.
        was_offline: The index was unreachable, so public packages may be among the wheels.
        files: Those of the request if a build may depend on them, and else None.
        warnings: They apply to every job that gets this result, also from the cache.
    """

    python: str = ""
    conda: CondaPackages | None = None
    pins: dict[str, list[Pin]] = field(default_factory=dict)
    wheels: dict[str, Wheel] = field(default_factory=dict)
    import_paths: list[str] = field(default_factory=list)
    generated_files: dict[Path, Member] = field(default_factory=dict)
    fingerprints: list[Fingerprint] = field(default_factory=list)
    fallback_index: str = ""
    fallback_urls: dict[str, str] = field(default_factory=dict)
    needs_trimast: bool = False
    is_locked: bool = True
    was_offline: bool = False
    files: list[str] | None = None
    warnings: list[str] = field(default_factory=list)

    def depend_on(self, aspect: Aspect, *paths: Path) -> None:
        self.fingerprints += [take_fingerprint(aspect, path) for path in paths]

    def add_pin(self, pin: Pin) -> None:
        """Add a package from an index or a URL. `PackageOrigins` decides who downloads it."""
        name = normalize_name(pin.requirement.name)
        if name == "trimast":
            self.needs_trimast = True
            return
        if name not in self.wheels:
            self.pins.setdefault(name, []).append(pin)

    def add_wheel(self, wheel: Wheel) -> None:
        """Add a package that is sent with the job. Raises CannotDescribe."""
        self.pins.pop(wheel.name, None)
        self.wheels[wheel.name] = wheel
        check_size(wheel.name, sum(len(added.data) for added in self.wheels.values()))

    def find_conda_version(self, name: str) -> str | None:
        """Return the version of a Python package if conda provides it. Raises CannotDescribe."""
        if self.conda is None:
            return None
        return self.conda.distributions.get(name)

    def list_pins(self) -> list[Pin]:
        return [pin for name in sorted(self.pins) for pin in self.pins[name]]

    def format_pins(self) -> str:
        return "".join(f"{pin}\n" for pin in self.list_pins())

    def _format_fallback(self) -> str:
        lines = [f"--extra-index-url {self.fallback_index}"] if self.fallback_index else []
        for name, pins in sorted(self.pins.items()):
            if url := self.fallback_urls.get(name):
                hashes = tuple(digest for pin in pins for digest in pin.hashes)
                lines.append(str(Pin(Requirement(f"{name} @ {url}"), hashes)))
            else:
                lines += map(str, pins)
        return "".join(f"{line}\n" for line in lines)

    def list_packages(self) -> list[str]:
        """Return what an agent with the platform of this machine installs; see `Summary`."""
        platform = {"extra": ""}
        if self.python[:1].isdecimal():
            platform["python_version"] = ".".join(self.python.split(".")[:2])
            platform["python_full_version"] = self.python
        packages = {}
        if self.conda is not None:
            packages = {name: f"{name}=={version}" for name, version in self.conda.versions.items()}
        for name, pins in self.pins.items():
            for pin in pins:
                marker = pin.requirement.marker
                if marker is None or marker.evaluate(platform):
                    packages[name] = f"{name}{pin.requirement.specifier}"
        for name, wheel in self.wheels.items():
            packages[name] = f"{name}=={wheel.version}"
        return [packages[name] for name in sorted(packages)]

    def pack(self) -> bytes:
        """Return the archive. Equal contents give equal bytes, so that agents build them once."""
        files = {f"wheels/{wheel.filename}": wheel.data for wheel in self.wheels.values()}
        files["python"] = self.python.encode()
        pins = {"requirements.txt": self.format_pins().encode()}
        if self.fallback_index or self.fallback_urls:
            pins["fallback.txt"] = self._format_fallback().encode()
        if self.conda is None:
            files |= pins
        else:
            files[f"{CONDA_DIRECTORY}/{CONDA_PACKAGES}"] = self.conda.pack()
            if self.pins or self.wheels:
                files |= {f"{CONDA_DIRECTORY}/{name}": data for name, data in pins.items()}
        return _write_tar({name: Member(data) for name, data in files.items()})

    def pack_generated_files(self) -> bytes:
        """Return `Archive.generated_files`."""
        if not self.generated_files:
            return b""
        return _write_tar({str(path): file for path, file in self.generated_files.items()})


def _write_tar(files: dict[str, Member]) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, file in sorted(files.items()):
            member = tarfile.TarInfo(name)
            member.size = len(file.data)
            member.mode = 0o755 if file.is_executable else 0o644
            tar.addfile(member, io.BytesIO(file.data))
    return archive.getvalue()


def applies_here(marker: Marker | None) -> bool:
    """Return whether a requirement with this marker applies to the calling interpreter."""
    return marker is None or marker.evaluate({"extra": ""})


def applies_on_agents(marker: Marker | None, python: str, extra: str = "") -> bool:
    """Return whether a requirement with this marker applies to agents with a version of Python."""
    versions = {"python_version": minor_of(python), "python_full_version": python}
    environment = {**_LINUX, **versions, "extra": extra, "platform_machine": MACHINE}
    return marker is None or marker.evaluate(environment)
