"""The pins and wheels of an environment while it is being resolved, and their archive."""

import io
import tarfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from packaging.markers import Marker
from packaging.requirements import Requirement

from trimast.jobs.environments.declarations import CannotDescribe, normalize_name
from trimast.jobs.environments.inputs import Aspect, Fingerprint, take_fingerprint
from trimast.jobs.environments.wheels import Wheel, check_size

_PUBLIC_QUERIES: Final = ("", "download=true", "raw=true")
"""Any other query of a URL may be a token or a signature."""


class Pin(NamedTuple):
    """A line of requirements.txt: a version or a remote URL, with hashes where they are known."""

    requirement: Requirement
    hashes: tuple[str, ...] = ()

    def __str__(self) -> str:
        return " --hash=".join([str(self.requirement), *self.hashes])


@dataclass(slots=True)
class Contents:
    """The result of a resolution; see also `Archive`.

    Attributes:
        pins: By normalized name. Several pins of one name have different markers.
        wheels: By normalized name.
        needs_trimast: The requirements name Trimast, for which the running one will stand in.
        is_locked: The same inputs always give the same result.
    """

    python: str = ""
    pins: dict[str, list[Pin]] = field(default_factory=dict)
    wheels: dict[str, Wheel] = field(default_factory=dict)
    import_paths: list[str] = field(default_factory=list)
    built_directories: list[str] = field(default_factory=list)
    fingerprints: list[Fingerprint] = field(default_factory=list)
    needs_trimast: bool = False
    is_locked: bool = True

    def depend_on(self, aspect: Aspect, *paths: Path) -> None:
        self.fingerprints += [take_fingerprint(aspect, path) for path in paths]

    def add_pin(self, pin: Pin) -> None:
        """Add a package that agents download. Raises CannotDescribe."""
        name = normalize_name(pin.requirement.name)
        if name == "trimast":
            self.needs_trimast = True
            return
        url = urlsplit(pin.requirement.url or "")
        # A token often takes the place of the user name.
        has_token = url.username and not url.scheme.endswith("ssh")
        if url.password or has_token or url.query not in _PUBLIC_QUERIES:
            raise CannotDescribe(
                f"the URL of {name} may contain credentials, which would be stored with the job;"
                " download the package, and name the file instead"
            )
        if url.scheme.endswith("file"):
            raise CannotDescribe(f"agents cannot clone {name} from here; name its directory")
        if name not in self.wheels:
            self.pins.setdefault(name, []).append(pin)

    def add_wheel(self, wheel: Wheel) -> None:
        """Add a package that is sent with the job. Raises CannotDescribe."""
        self.pins.pop(wheel.name, None)
        self.wheels[wheel.name] = wheel
        check_size(wheel.name, sum(len(added.data) for added in self.wheels.values()))

    def format_pins(self) -> str:
        return "".join(f"{pin}\n" for name in sorted(self.pins) for pin in self.pins[name])

    def list_packages(self) -> list[str]:
        """Return what an agent with the platform of this machine installs; see `Summary`."""
        platform = {"extra": ""}
        if self.python[:1].isdecimal():
            platform["python_version"] = ".".join(self.python.split(".")[:2])
            platform["python_full_version"] = self.python
        packages = {}
        for name, pins in self.pins.items():
            for pin in pins:
                marker = pin.requirement.marker
                if marker is None or marker.evaluate(platform):
                    packages[name] = f"{name}{pin.requirement.specifier}"
        for name, wheel in self.wheels.items():
            packages[name] = f"{name}=={wheel.filename.split('-')[1]}"
        return [packages[name] for name in sorted(packages)]

    def pack(self) -> bytes:
        """Return the archive. Equal contents give equal bytes, so that agents build them once."""
        files = {f"wheels/{wheel.filename}": wheel.data for wheel in self.wheels.values()}
        files["python"] = self.python.encode()
        files["requirements.txt"] = self.format_pins().encode()
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            for name, data in sorted(files.items()):
                member = tarfile.TarInfo(name)
                member.size = len(data)
                tar.addfile(member, io.BytesIO(data))
        return archive.getvalue()


def applies_here(marker: Marker | None, extra: str = "") -> bool:
    """Return whether a requirement with this marker applies to the calling interpreter."""
    return marker is None or marker.evaluate({"extra": extra})
