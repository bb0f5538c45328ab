"""Writes wheels for packages that are on no index. Equal files give equal bytes."""

import base64
import csv
import io
import os
import zipfile
from collections.abc import Collection, Mapping
from contextlib import suppress
from email import message_from_string
from hashlib import sha256
from importlib.metadata import Distribution
from pathlib import Path
from typing import Any, Final, NamedTuple

from packaging.version import Version

from trimast.jobs.environments.credentials import redact_dependencies
from trimast.jobs.environments.declarations import CannotDescribe, normalize_name
from trimast.process.modules import IMPORT_ROOT, IS_INSTALLED

BYTES_MAX: Final = 512 * 2**20
"""The limit for all wheels of an environment, which the client holds in memory."""
_PURE: Final = "Wheel-Version: 1.0\nGenerator: trimast\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
_PLUGINS: Final = ("hydra_plugins/trimast_launcher", "snakemake_executor_plugin_trimast")


class Wheel(NamedTuple):
    filename: str
    data: bytes

    @property
    def name(self) -> str:
        return normalize_name(self.filename.partition("-")[0])

    @property
    def version(self) -> str:
        return self.filename.split("-")[1]


class Member(NamedTuple):
    """A file in a wheel."""

    data: bytes
    is_executable: bool = False


def check_size(name: str, size_bytes: int) -> None:
    if size_bytes > BYTES_MAX:
        raise CannotDescribe(
            f"with {name}, the packages that are on no index exceed {BYTES_MAX >> 20} MiB; put"
            " large ones on an index or a web server"
        )


def read_wheel(path: Path) -> Wheel:
    check_size(path.name, path.stat().st_size)
    wheel = Wheel(path.name, path.read_bytes())
    if _has_credentials(wheel):
        return rewrite_wheel(read_members(wheel))
    return wheel


def _has_credentials(wheel: Wheel) -> bool:
    """Return whether a wheel declares a dependency by a URL with credentials."""
    try:
        with zipfile.ZipFile(io.BytesIO(wheel.data)) as archive:
            names = [name for name in archive.namelist() if name.endswith(".dist-info/METADATA")]
            metadata = b"".join(map(archive.read, names)).decode(errors="replace")
    except zipfile.BadZipFile as error:
        raise CannotDescribe(f"{wheel.filename} is damaged ({error}); replace it") from None
    return redact_dependencies(metadata) != metadata


def write_wheel(
    metadata: str,
    files: Mapping[str, bytes],
    *,
    entry_points: str = "",
    description: str = _PURE,
    executables: Collection[str] = (),
) -> Wheel:
    """Return a wheel.

    Args:
        metadata, entry_points, description: The files METADATA, entry_points.txt and WHEEL.
        files: The contents by path. `.data/` stands for the wheel's data directory.
        executables: The paths of the files that are programs.
    """
    headers = message_from_string(metadata)
    stem = f"{normalize_name(headers['Name']).replace('-', '_')}-{Version(headers['Version'])}"
    members = dict(files)
    members[".dist-info/METADATA"] = redact_dependencies(metadata).encode()
    members[".dist-info/WHEEL"] = description.encode()
    members[".dist-info/entry_points.txt"] = entry_points.encode()
    record = io.StringIO()
    rows = csv.writer(record, lineterminator="\n")
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for path, data in sorted(members.items()):
            name = stem + path if path.startswith((".data/", ".dist-info/")) else path
            _add_member(archive, name, data, is_executable=path in executables)
            digest = base64.urlsafe_b64encode(sha256(data).digest()).decode().rstrip("=")
            rows.writerow([name, f"sha256={digest}", len(data)])
        record_name = f"{stem}.dist-info/RECORD"
        rows.writerow([record_name, "", ""])
        _add_member(archive, record_name, record.getvalue().encode(), is_executable=False)
    return Wheel(f"{stem}-{_compress_tags(description)}.whl", packed.getvalue())


def read_members(wheel: Wheel) -> dict[Path, Member]:
    """Return the files of a wheel, with `.data` and `.dist-info` for its special directories."""
    members = {}
    with zipfile.ZipFile(io.BytesIO(wheel.data)) as archive:
        for info in archive.infolist():
            if info.is_dir():
                continue
            top, *rest = info.filename.split("/")
            if rest and top.endswith((".data", ".dist-info")):
                top = Path(top).suffix
            path = Path(top, *rest)
            if top == ".data" and rest[0] in ("purelib", "platlib"):
                path = Path(*rest[1:])
            mode = info.external_attr >> 16
            members[path] = Member(archive.read(info), is_executable=bool(mode & 0o100))
    return members


def rewrite_wheel(members: Mapping[Path, Member]) -> Wheel:
    """Return a wheel with files as `read_members` returns them."""
    files = {str(path): member.data for path, member in members.items()}
    files.pop(".dist-info/RECORD", None)
    return write_wheel(
        files[".dist-info/METADATA"].decode(),
        files,
        entry_points=files.get(".dist-info/entry_points.txt", b"").decode(),
        description=files[".dist-info/WHEEL"].decode(),
        executables={str(path) for path, member in members.items() if member.is_executable},
    )


def write_metadata_wheel(project: Mapping[str, Any], version: str) -> Wheel:
    """Return a wheel without code, with the version and the entry points of a `[project]` table."""
    groups = {
        "console_scripts": project.get("scripts", {}),
        "gui_scripts": project.get("gui-scripts", {}),
        **project.get("entry-points", {}),
    }
    lines = []
    for group, entries in groups.items():
        lines.append(f"[{group}]\n")
        lines += [f"{name} = {target}\n" for name, target in entries.items()]
    metadata = f"Metadata-Version: 2.1\nName: {project['name']}\nVersion: {version}\n"
    return write_wheel(metadata, {}, entry_points="".join(lines))


def list_installed_files(distribution: Distribution) -> list[str]:
    """Return the paths of a distribution's files, relative to its site-packages.

    Only wheels get a RECORD, and pip before 23.1 also installs without making one.
    """
    if record := distribution.read_text("RECORD"):
        return [row[0] for row in csv.reader(record.splitlines()) if row]
    if listed := distribution.read_text("installed-files.txt"):  # They start at the egg-info.
        return [os.path.normpath(f".egg-info/{line}") for line in listed.splitlines()]
    root = Path(str(distribution.locate_file("")))
    paths: list[Path] = []
    for module in (distribution.read_text("top_level.txt") or "").split():
        paths += [*root.glob(f"{module}.*"), *root.glob(f"{module}/**/*")]
    return [str(path.relative_to(root)) for path in paths if path.is_file()]


def is_edited(distribution: Distribution) -> bool:
    """Return whether a module or a data file has changed since its installation."""
    rows = list(csv.reader((distribution.read_text("RECORD") or "").splitlines()))
    record = next((row[0] for row in rows if row and row[0].endswith("-info/RECORD")), None)
    if record is None:
        return False
    site_packages = str(distribution.locate_file(""))
    installed_ns = os.stat(f"{site_packages}/{record}").st_mtime_ns
    for name, digest, *_ in (row for row in rows if len(row) > 1):
        if not digest.startswith("sha256=") or name.startswith("..") or name.endswith(".pyc"):
            continue
        path = f"{site_packages}/{name}"
        with suppress(FileNotFoundError):  # Distributions and images drop tests and documents.
            if os.stat(path).st_mtime_ns >= installed_ns:
                found = base64.urlsafe_b64encode(sha256(Path(path).read_bytes()).digest())
                if f"sha256={found.decode()}".rstrip("=") != digest.rstrip("="):
                    return True
    return False


def repack_installed(distribution: Distribution) -> Wheel:
    """Return a wheel with the installed files of a distribution. Raises OSError, CannotDescribe."""
    generated = {f".data/scripts/{entry.name}" for entry in distribution.entry_points}
    installed_files = list(map(Path, list_installed_files(distribution)))
    if not installed_files:
        raise CannotDescribe(
            f"the installer of {distribution.name} has not recorded its files; run: pip install"
            f" --force-reinstall --use-pep517 {distribution.name}"
        )
    site_packages = str(distribution.locate_file(""))
    prefix = os.path.normpath(f"{site_packages}/../../..")
    files = {}
    executables = set()
    for file in installed_files:
        path = Path(os.path.normpath(site_packages / file))
        name = _name_data_file(path, prefix) if file.parts[0] == ".." else str(file)
        is_metadata = file.parts[0].endswith((".dist-info", ".egg-info"))
        is_derived = is_metadata or "__pycache__" in file.parts
        if name is None or name in generated or is_derived:
            continue
        data = path.read_bytes()
        if name.startswith(".data/scripts/") and _is_python_script(data):
            data = b"#!python\n" + data.partition(b"\n")[2]
        files[name] = data
        if os.access(path, os.X_OK):
            executables.add(name)
    return write_wheel(
        read_metadata(distribution),
        files,
        entry_points=distribution.read_text("entry_points.txt") or "",
        description=distribution.read_text("WHEEL") or _PURE,
        executables=executables,
    )


def pack_trimast(distribution: Distribution) -> Wheel:
    """Return a wheel of the running Trimast, also if that is a checkout. Raises OSError."""
    root = Path(IMPORT_ROOT)
    plugin_root = root if IS_INSTALLED else root / "trimast" / "plugins"
    files = _read_package(root, "trimast")
    for plugin in _PLUGINS:
        files |= _read_package(plugin_root, plugin)
    entry_points = distribution.read_text("entry_points.txt") or ""
    return write_wheel(read_metadata(distribution), files, entry_points=entry_points)


def read_metadata(distribution: Distribution) -> str:
    return distribution.read_text("METADATA") or distribution.read_text("PKG-INFO") or ""


def _read_package(root: Path, package: str) -> dict[str, bytes]:
    files = {}
    for directory, subdirectories, names in os.walk(root / package, followlinks=True):
        subdirectories[:] = set(subdirectories) - {"__pycache__", "plugins"}
        for name in names:
            path = Path(directory, name)
            files[str(path.relative_to(root))] = path.read_bytes()
    return files


def _is_python_script(data: bytes) -> bool:
    return data.startswith(b"#!") and b"python" in data.partition(b"\n")[0]


def _name_data_file(path: Path, prefix: str) -> str | None:
    """Return the path in a wheel of a file that is installed outside of site-packages."""
    if path.parent.name == "bin":
        return f".data/scripts/{path.name}"
    if path.is_relative_to(prefix):
        return f".data/data/{path.relative_to(prefix)}"
    return None


def _add_member(archive: zipfile.ZipFile, name: str, data: bytes, *, is_executable: bool) -> None:
    member = zipfile.ZipInfo(name)
    mode = 0o100755 if is_executable else 0o100644
    member.external_attr = mode << 16
    archive.writestr(member, data, zipfile.ZIP_DEFLATED, compresslevel=1)


def _compress_tags(description: str) -> str:
    """Return the tags of a WHEEL file as a file name has them, such as py2.py3-none-any."""
    tags = message_from_string(description).get_all("Tag") or ["py3-none-any"]
    columns = zip(*(tag.split("-") for tag in tags), strict=True)
    return "-".join(".".join(sorted(set(column))) for column in columns)
