"""A conda channel in a directory, with tiny packages."""

import json
import tarfile
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.harness.clients.python_projects import write_files
from trimast.jobs.environments.conda.packages import PLATFORM

PLACEHOLDER = "/opt/anaconda1anaconda2anaconda3"


def publish_conda(
    channel: Path, name: str, version: str, *depends: str, files: dict[str, str] | None = None
) -> dict[str, Any]:
    """Add a package, whose files are all executable, and return its record with its `url`."""
    files = files or {}
    record: dict[str, Any] = {"name": name, "version": version, "depends": list(depends)}
    record |= {"build": "0", "build_number": 0, "subdir": PLATFORM}
    paths = []
    for path, text in files.items():
        entry = {"_path": path, "path_type": "hardlink"}
        if PLACEHOLDER in text:
            entry |= {"file_mode": "text", "prefix_placeholder": PLACEHOLDER}
        paths.append(entry)
    metadata = {
        "info/index.json": json.dumps(record),
        "info/paths.json": json.dumps({"paths": paths, "paths_version": 1}),
    }
    with TemporaryDirectory() as source:
        write_files(Path(source), files | metadata)
        for path in files:
            Path(source, path).chmod(0o755)
        package = channel / PLATFORM / f"{name}-{version}-0.tar.bz2"
        package.parent.mkdir(parents=True, exist_ok=True)
        with tarfile.open(package, "w:bz2") as archive:
            for path in metadata | files:
                archive.add(Path(source, path), path)
    record |= {"sha256": sha256(package.read_bytes()).hexdigest(), "size": package.stat().st_size}
    listing = package.with_name("repodata.json")
    packages = json.loads(listing.read_text())["packages"] if listing.exists() else {}
    listing.write_text(json.dumps({"packages": packages | {package.name: record}}))
    write_files(channel, {"noarch/repodata.json": '{"packages": {}}'})
    return record | {"url": package.as_uri()}
