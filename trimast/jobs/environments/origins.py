"""Decides how each package gets from its source to the agents.

Agents download public packages from their own index, and always verify a hash, so they cannot take
a namesake. This machine fetches all other packages with its own credentials, and sends them.
"""

import json
import os
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property, partial
from importlib.metadata import Distribution
from itertools import chain, compress
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from packaging.requirements import Requirement
from packaging.tags import compatible_tags, cpython_tags
from packaging.utils import parse_wheel_filename

from trimast.jobs.environments.contents import MACHINE, Contents, Pin, applies_on_agents
from trimast.jobs.environments.credentials import (
    PYPI_PATH,
    add_login,
    find_logins,
    has_credentials,
    list_poetry_logins,
    redact,
)
from trimast.jobs.environments.declarations import (
    CannotDescribe,
    Unsatisfiable,
    normalize_name,
    read_text,
)
from trimast.jobs.environments.inputs import Request, list_declarations
from trimast.jobs.environments.own_environment import list_trimast_dependencies
from trimast.jobs.environments.public_index import PYPI, PublicIndex, match_wheels, name_file
from trimast.jobs.environments.python_versions import choose_python, intersect, minor_of
from trimast.jobs.environments.uv_commands import Uv
from trimast.jobs.environments.wheels import (
    BYTES_MAX,
    Wheel,
    is_edited,
    read_metadata,
    read_wheel,
    repack_installed,
    write_wheel,
)

LARGE_BYTES: Final = 64 * 2**20
"""The installed size above which a package is not sent if agents can download it."""
_PARALLEL_QUERIES: Final = 16
_PARALLEL_FETCHES: Final = 8


class PackageOrigins:
    """Replaces the pins that agents cannot download. Methods raise CannotDescribe.

    Their argument `directory` is that in which uv finds its settings.
    """

    def __init__(self, request: Request, contents: Contents, uv: Uv) -> None:
        self._request = request
        self._contents = contents
        self._uv = uv

    @cached_property
    def _index(self) -> PublicIndex:
        return PublicIndex()

    def deliver(self, directory: Path) -> None:
        """Leave only pins with hashes and without credentials, and add wheels for the others."""
        contents = self._contents
        private = self._separate_private()
        needed = []
        for pin in private:
            if self._applies(pin):
                needed.append(pin)
            elif pin.hashes and not pin.requirement.url:
                contents.add_pin(pin)  # An agent of another kind must not silently lack it.
        with (
            TemporaryDirectory(prefix="trimast-") as temporary,
            ThreadPoolExecutor(_PARALLEL_FETCHES) as pool,
        ):
            fetch = partial(self._fetch, directory=directory, temporary=Path(temporary))
            fetched = zip(needed, pool.map(fetch, needed), strict=True)
            # The smallest come first, so that few packages are left over if not all fit.
            for pin, distribution in sorted(fetched, key=lambda pair: _measure(pair[1])):
                self._deliver(pin, distribution, directory)
        self._warn_about_source_builds()

    def format_for_resolver(self, directory: Path, temporary: Path) -> str:
        """Return the pins so far, in a form for which uv reads no namesake's dependencies."""
        lines = []
        for pin in self._contents.list_pins():
            name = pin.requirement.name
            if pin.requirement.url:
                lines.append(self._format_with_login(pin, directory))
            elif not pin.installed and self._find_public_hashes(pin):
                lines.append(str(pin))
            elif self._applies(pin):
                distribution = self._fetch(pin, directory, temporary)
                wheel = write_wheel(read_metadata(distribution), {})
                (temporary / wheel.filename).write_bytes(wheel.data)
                lines.append(f"{name} @ {(temporary / wheel.filename).as_uri()}")
        return "".join(f"{line}\n" for line in lines)

    def _separate_private(self) -> list[Pin]:
        """Remove and return the pins that are not public. The others get their hashes."""
        pins = self._contents.list_pins()
        with ThreadPoolExecutor(_PARALLEL_QUERIES) as pool:
            found = list(pool.map(self._find_public_hashes, pins))
        self._contents.pins.clear()
        private = []
        for pin, hashes in zip(pins, found, strict=True):
            if hashes:
                self._contents.add_pin(pin._replace(hashes=hashes))
            else:
                private.append(pin)
        return private

    def _find_public_hashes(self, pin: Pin) -> tuple[str, ...]:
        """Return the hashes of a package from PyPI or an open default index, and else ()."""
        if pin.requirement.url:
            return ()
        is_from_pypi = pin.index_url.rstrip("/") == PYPI
        if pin.files:
            is_from_pypi = all(map(PYPI_PATH.search, pin.files))
        if is_from_pypi and pin.hashes:
            return pin.hashes
        hashes = self._query_default_index(pin)
        if not self._index.is_reachable:
            self._contents.was_offline = True
        url = self._index.url
        if hashes and url.startswith("http") and url != PYPI and not has_credentials(f"{url}/"):
            self._contents.fallback_index = url
        return hashes

    def _query_default_index(self, pin: Pin) -> tuple[str, ...]:
        index = self._index
        if pin.installed:
            return index.find_hashes(pin.installed)
        locations = [*pin.files, f"{pin.index_url}/"]
        is_from_default = any(url.startswith(f"{index.url}/") for url in locations)
        if index.url == PYPI and not is_from_default and (pin.files or pin.index_url):
            return ()  # PyPI need not learn the names of private packages.
        release = index.list_files(pin.requirement.name, pin.version)
        if release is None:
            return pin.hashes if is_from_default else ()
        if pin.hashes:
            return pin.hashes if set(pin.hashes) <= set(release.values()) else ()
        return tuple(sorted(release.values())) if is_from_default else ()

    def _warn_about_source_builds(self) -> None:
        """Name the packages for whose builds agents download tools, which no lock records."""
        pins = list(filter(self._has_matching_marker, self._contents.list_pins()))
        if self._contents.needs_trimast or self._request.needs:  # The user cannot change these.
            own = list_trimast_dependencies()
            pins = [pin for pin in pins if normalize_name(pin.requirement.name) not in own]
        with ThreadPoolExecutor(_PARALLEL_QUERIES) as pool:
            built = compress(pins, pool.map(self._lacks_wheel, pins))
            names = [f"{pin.requirement.name}=={pin.version}" for pin in built]
        if names:
            self._contents.warnings.append(
                f"agents build {', '.join(names)} from source, with build dependencies from their"
                " own index that have no hashes; to avoid that, depend on a wheel file (pip wheel"
                " --no-deps PACKAGE)"
            )

    def _lacks_wheel(self, pin: Pin) -> bool:
        if pin.installed:
            return False  # It has been compared with a published wheel.
        names = pin.filenames
        if not names and pin.index_url.rstrip("/") in (PYPI, self._index.url):
            # Pipenv records only hashes.
            release = self._index.list_files(pin.requirement.name, pin.version) or {}
            names = tuple(name_file(url) for url, digest in release.items() if digest in pin.hashes)
        python = self._choose_python()
        return bool(names) and not any(_is_wheel_for_agents(name, python) for name in names)

    def _choose_python(self) -> str:
        return choose_python(self._contents.python, self._request.user_python.minor)

    def _applies(self, pin: Pin) -> bool:
        """Return whether agents need a pin. If that depends on their Python, fix its version."""
        applies = self._has_matching_marker(pin)
        if "_version" in str(pin.requirement.marker):
            minor = minor_of(self._choose_python())
            self._contents.python = intersect([self._contents.python, minor])
        return applies

    def _has_matching_marker(self, pin: Pin) -> bool:
        return applies_on_agents(pin.requirement.marker, self._choose_python())

    def _fetch(self, pin: Pin, directory: Path, temporary: Path) -> Distribution:
        """Return the installation of a pin. If it has none, uv makes one below `temporary`."""
        if pin.installed:
            return pin.installed
        prefix = Path(mkdtemp(dir=temporary))
        logins = self._list_logins(directory)
        indexes = {}
        if pin.files and not pin.requirement.url:
            requirements = prefix / "pylock.toml"
            requirements.write_text(_format_lock(pin, logins), encoding="utf-8")
        else:
            requirements = prefix / "requirements.txt"
            requirements.write_text(self._format_with_login(pin, directory), encoding="utf-8")
            indexes = _select_indexes(pin, logins)
        try:
            self._uv.install(
                requirements, prefix, directory, self._choose_python(), indexes=indexes
            )
        except (CannotDescribe, Unsatisfiable) as error:
            source = pin.requirement.url or pin.index_url or next(iter(pin.files), "your index")
            raise CannotDescribe(
                f"this machine cannot fetch {pin.requirement.name} from {redact(source)}. If"
                " that needs credentials, put them into ~/.netrc or Git's credential helper;"
                f" {error.reason}"
            ) from None
        [metadata] = prefix.glob("lib/*/*-packages/*.dist-info")
        return Distribution.at(metadata)

    def _deliver(self, pin: Pin, distribution: Distribution, directory: Path) -> None:
        name = normalize_name(pin.requirement.name)
        size_bytes = _measure(distribution)
        room_bytes = BYTES_MAX - sum(len(wheel.data) for wheel in self._contents.wheels.values())
        if pin.installed and not pin.files and size_bytes > room_bytes:
            pin = self._locate(pin, directory)
        url = next(iter(match_wheels(list(pin.files), distribution)), "")
        path = Path(unquote(urlsplit(url).path))
        by_version = Requirement(f"{name}=={distribution.version}")
        # Installed files may have been patched, so they are sent whenever they fit.
        is_large = size_bytes > room_bytes or (size_bytes > LARGE_BYTES and not pin.installed)
        if is_large and (digest := self._index.verify_download(url, pin.files.get(url))):
            self._contents.add_pin(Pin(by_version, tuple(sorted({digest, *pin.hashes}))))
            self._contents.fallback_urls[name] = url
        elif url.startswith("file:") and path.stat().st_size <= room_bytes:
            self._contents.depend_on("tree", path)
            self._send(read_wheel(path))
        elif size_bytes <= room_bytes:
            self._send(repack_installed(distribution))
        elif pin.hashes:
            self._contents.warnings.append(
                f"{by_version} is too large to send, so the agents' index must have it"
            )
            self._contents.add_pin(Pin(by_version, pin.hashes, filenames=pin.filenames))
        else:
            raise _too_large(pin)

    def _locate(self, pin: Pin, directory: Path) -> Pin:
        """Return the pin that the user's settings give for a package that is too large to send."""
        assert pin.installed is not None
        if is_edited(pin.installed):
            raise CannotDescribe(
                f"you have changed the installed {pin.requirement}, which is too large to send;"
                " reinstall it, move the change into your own code, or use an --image"
            )
        python = self._choose_python()
        try:
            [package] = self._uv.locate(str(pin.requirement), directory, python)["packages"]
        except Unsatisfiable:
            raise _too_large(pin) from None
        return pin_from_lock(package, directory)

    def _send(self, wheel: Wheel) -> None:
        platform = wheel.filename.removesuffix(".whl").rpartition("-")[2]
        if platform != "any" and "linux" not in platform:
            raise CannotDescribe(
                f"agents cannot run {wheel.filename}; publish a wheel for Linux and use a lock"
                " file, or submit the job from Linux"
            )
        self._contents.add_wheel(wheel)

    def _format_with_login(self, pin: Pin, directory: Path) -> str:
        requirement = Requirement(str(pin.requirement))
        if requirement.url:
            url = requirement.url.removeprefix("git+")
            with_login = add_login(url, self._list_logins(directory))
            requirement.url = requirement.url.replace(url, with_login)
        return str(Pin(requirement, pin.hashes))

    def _list_logins(self, directory: Path) -> list[str]:
        paths = map(Path, sorted(list_declarations(self._contents.fingerprints)))
        texts = [*self._request.requirements, *map(read_text, paths)]
        text = os.path.expandvars(" ".join(texts))
        return [*find_logins(f"{text} {self._index.url}"), *list_poetry_logins(directory)]


def pin_from_lock(package: Mapping[str, Any], directory: Path) -> Pin:
    """Return the pin for an entry of a pylock.toml, whose relative paths start at `directory`."""
    files: dict[str, str | None] = {}
    hashes: set[str] = set()
    filenames = []
    listed = [package.get("archive"), package.get("sdist"), *package.get("wheels", ())]
    for file in filter(None, listed):
        digests = [f"{kind}:{value}" for kind, value in file.get("hashes", {}).items()]
        strong = [digest for digest in digests if not digest.startswith(("md5:", "sha1:"))]
        hashes.update(strong)
        if url := _find_url(file, directory):
            files[url] = min(strong, default=None)
        if filename := file.get("name") or name_file(url):
            filenames.append(filename)
    text = f"{package['name']}=={package.get('version')}"
    if direct := package.get("vcs") or package.get("archive"):
        url = _find_url(direct, directory)
        if "vcs" in package:
            url = f"{direct['type']}+{url}@{direct['commit-id']}"
        if subdirectory := direct.get("subdirectory"):
            url += f"#subdirectory={subdirectory}"
        text = f"{package['name']} @ {url}"
    if marker := package.get("marker"):
        text += f" ; {marker}"
    return Pin(
        requirement=Requirement(text),
        hashes=tuple(sorted(hashes)),
        index_url=package.get("index", ""),
        files=files,
        filenames=tuple(filenames),
    )


def _is_wheel_for_agents(filename: str, python: str) -> bool:
    try:
        *_, tags = parse_wheel_filename(filename)
    except ValueError:
        return False
    linuxes = [tag.platform for tag in tags if tag.platform.startswith(("manylinux", "linux"))]
    platforms = ["any", *(platform for platform in linuxes if platform.endswith(MACHINE))]
    version = tuple(map(int, minor_of(python).split(".")))
    supported = chain(
        cpython_tags(version, platforms=platforms), compatible_tags(version, platforms=platforms)
    )
    return not tags.isdisjoint(supported)


def _find_url(file: Mapping[str, Any], directory: Path) -> str:
    if "path" in file:
        return Path(os.path.abspath(directory / file["path"])).as_uri()
    return str(file.get("url", ""))


def _select_indexes(pin: Pin, logins: list[str]) -> dict[str, str]:
    """Return the variables with which uv takes a pin from its own index."""
    if not pin.index_url:
        return {}
    index = add_login(pin.index_url, logins)
    variables = {"UV_INDEX": index, "UV_INDEX_STRATEGY": "first-index"}
    if not pin.hashes:  # If the index lacks the package, nothing else would stop a namesake.
        variables["UV_DEFAULT_INDEX"] = index
    return variables


def _format_lock(pin: Pin, logins: list[str]) -> str:
    """Return a pylock.toml with the files of a pin, from which uv chooses the one that suits."""
    lines = ['lock-version = "1.0"', 'created-by = "trimast"', "[[packages]]"]
    lines += [f'name = "{normalize_name(pin.requirement.name)}"', f'version = "{pin.version}"']
    for url, digest in pin.files.items():
        is_wheel = urlsplit(url).path.endswith(".whl")
        lines.append("[[packages.wheels]]" if is_wheel else "[packages.sdist]")
        lines.append(f"url = {json.dumps(add_login(url, logins))}")
        algorithm, _, value = (digest or "").partition(":")
        lines.append(f'hashes = {{{algorithm} = "{value}"}}' if digest else "hashes = {}")
    return "\n".join(lines)


def _measure(distribution: Distribution) -> int:
    return sum(file.size or 0 for file in distribution.files or ())


def _too_large(pin: Pin) -> CannotDescribe:
    return CannotDescribe(
        f"with {pin.requirement.name}, the packages to send exceed {BYTES_MAX >> 20} MiB; use a"
        " lock file that takes it from an index with hashes"
    )
