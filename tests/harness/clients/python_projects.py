"""Python projects whose tiny dependencies are on an index in a directory."""

import io
import os
import subprocess
import sys
import tarfile
from hashlib import sha256
from pathlib import Path

import pytest

from trimast.jobs.environments.archives import Archive
from trimast.jobs.environments.wheels import write_wheel
from trimast.process.uv import find_uv


def write_files(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def a_pyproject(name: str, *dependencies: str) -> str:
    """Return the settings of a package that uv builds without the network."""
    return (
        f'[project]\nname = "{name}"\nversion = "0.3"\nrequires-python = ">=3.11"\n'
        f"dependencies = {list(dependencies)}\n"
        f'[project.scripts]\n{name}-tool = "{name}:main"\n'
        '[build-system]\nrequires = ["uv_build"]\nbuild-backend = "uv_build"\n'
    )


def a_script(*dependencies: str) -> str:
    return f"# /// script\n# dependencies = {list(dependencies)}\n# ///\n"


def publish(index: Path, name: str, version: str, *requirements: str, code: str = "") -> Path:
    """Add a package whose module has a `VERSION` and `code` to an index, and return its wheel."""
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
    metadata += "".join(f"Requires-Dist: {requirement}\n" for requirement in requirements)
    wheel = write_wheel(metadata, {f"{name}.py": f"VERSION = {version!r}\n{code}".encode()})
    path = index / name / wheel.filename
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(wheel.data)
    with path.with_name("index.html").open("a") as page:
        digest = sha256(wheel.data).hexdigest()
        page.write(f'<a href="{path.name}#sha256={digest}">{path.name}</a>\n')
    return path


def enter_project(directory: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a new project `lab`, which needs `alpha`, which needs `beta<2` from `index/`."""
    index = directory / "index"
    publish(index, "alpha", "1.0", "beta<2")
    publish(index, "beta", "1.0")
    publish(index, "beta", "2.0")
    for name in list(os.environ):
        if name.startswith(("UV_", "PIP_", "SSL_CERT_")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("UV_DEFAULT_INDEX", index.as_uri())
    monkeypatch.setenv("XDG_CACHE_HOME", str(directory / "cache"))
    project = directory / "lab"
    files = {
        "pyproject.toml": a_pyproject("lab", "alpha"),
        "src/lab/__init__.py": "import beta\ndef main(): print('beta', beta.VERSION)\n",
        "tools/train.py": "import lab\nlab.main()\n",
        "inline.py": a_script("beta") + "import beta\nprint('beta', beta.VERSION)\n",
    }
    write_files(project, files)
    monkeypatch.chdir(project)
    return project


def run_uv(*arguments: str | Path) -> None:
    subprocess.run([find_uv(), "--quiet", *arguments, "--python", sys.executable], check=True)


def read_tar(archive: Archive) -> bytes:
    return b"".join(archive.tar.read())


def unpack(archive: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {member.name: file.read() for member in tar if (file := tar.extractfile(member))}


def list_packages(archive: bytes) -> list[str]:
    """Return the pins of an environment without their hashes, and then the names of its wheels."""
    files = unpack(archive)
    pins = [line.split(" --hash")[0] for line in files["requirements.txt"].decode().splitlines()]
    return pins + [name.split("-")[0] for name in files if name.startswith("wheels/")]
