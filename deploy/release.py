"""Builds the files of a release in dist/: `python -m deploy.release [ARTIFACT ...]`.

The image and the packages contain the dependencies in `deploy/requirements.lock`. Both also
contain a Python from conda-forge, so they need none from their distribution. Nothing is published.
"""

import argparse
import hashlib
import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from trimast.model.version import VERSION

ROOT: Final = Path(__file__).parents[1]
LOCK: Final = ROOT / "deploy" / "requirements.lock"
PREFIX: Final = Path("/opt/trimast")
PYTHON: Final = (ROOT / ".python-version").read_text().strip()
GLIBC_MINOR: Final = 28
"""The packages run with glibc 2.28 or later, as `nfpm.yaml` declares."""
BASE_IMAGE: Final = f"localhost/trimast-base:{PYTHON}"
IMAGE: Final = f"trimast:{VERSION}"
ARCHITECTURE: Final = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine())
PROGRAMS: Final = {
    "wheel": (),
    "packages": ("micromamba",),
    "image": ("micromamba", "podman", "mmdebstrap"),
}
"""The artifacts, and the programs that each one needs beside the extra `dist`."""

_BASE_PYTHON: Final = Path("/opt/python")
_PIP: Final = (sys.executable, "-m", "pip", "-q", "--disable-pip-version-check")
_PACKAGING_TOOLS: Final = ("pip", "setuptools", "wheel")
_UNUSED: Final = (
    *("compiler_compat", "conda-meta", "etc", "include", "man", "*-conda*-linux-gnu"),
    *("lib/*.a", "lib/libpython*", "lib/lib[tT]cl*", "lib/libtk*", "lib/*tcl*", "lib/tk*"),
    *("lib/terminfo", "lib/pkgconfig", "lib/sqlite3*", "lib/tdbc*", "lib/thread*"),
    *("lib/python*/config-*", "lib/python*/idlelib", "ssl/c*ert.pem"),
)
"""Parts of the bundled Python for compilers and desktops, and its CAs."""
_UNUSED_IN_PACKAGES: Final = (
    *_UNUSED,
    *("share", "lib/python*/ensurepip", "lib/python*/site-packages/distutils-precedence.pth"),
)
"""The packages also need neither time zones nor pip."""


def build_wheel(output: Path) -> Path:
    """Build the sdist and, from it, the wheel. Return the path of the wheel."""
    _run(sys.executable, "-m", "build", "--quiet", "--outdir", output, ROOT)
    return output / f"trimast-{VERSION}-py3-none-any.whl"


def download_dependencies(directory: Path, lock: Path = LOCK) -> None:
    """Download the locked dependencies for the oldest supported glibc, and what builds them."""
    tags = ["manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, GLIBC_MINOR + 1))]
    platforms = [f"--platform={tag}_{platform.machine()}" for tag in tags]
    download = (*_PIP, "download", "--no-deps", "--dest", directory)
    _run(*download, f"--python-version={PYTHON}", *platforms, "--require-hashes", "-r", lock)
    _run(*download, "setuptools")


def build_packages(output: Path, wheel: Path, dependencies: Path) -> None:
    """Build the Debian and RPM packages."""
    with tempfile.TemporaryDirectory(prefix="trimast-packages-") as name:
        directory = Path(name)
        _install_environment(directory / "environment", wheel, dependencies)
        for kind in ("deb", "rpm"):
            pack(kind, directory, output)


def pack(kind: str, directory: Path, output: Path) -> None:
    """Write a package of the kind `deb` or `rpm`, with `directory/environment` at `PREFIX`."""
    generated = shutil.ignore_patterns("__pycache__", "*.py")
    for name in ("deploy", "docs"):
        shutil.copytree(ROOT / name, directory / name, ignore=generated, dirs_exist_ok=True)
    shutil.copy(ROOT / "LICENSE", directory)
    nfpm = Path(sys.executable).with_name("nfpm")
    options = ("--config", "deploy/packages/nfpm.yaml", "--packager", kind, "--target", output)
    _run("env", f"VERSION={VERSION}", f"ARCH={ARCHITECTURE}", nfpm, "pkg", *options, cwd=directory)


def build_base_image() -> None:
    """Build `BASE_IMAGE`, a minimal Debian 13 with Python, which needs no image registry."""
    with tempfile.TemporaryDirectory(prefix="trimast-base-") as name:
        python = Path(name, _BASE_PYTHON.name)
        _install_python(python, _BASE_PYTHON)
        _copy_licenses(python)
        _remove_matches(python, _UNUSED)
        # Python then trusts the authorities that an operator adds to the image.
        (python / "ssl/cert.pem").symlink_to("/etc/ssl/certs/ca-certificates.crt")
        # The user of the image could not store bytecode, and would compile at every start.
        _compile_library(python, _BASE_PYTHON)
        archive = Path(name, "base.tar")
        packages = "ca-certificates,netbase,passt"
        _run(
            *("mmdebstrap", "--quiet", "--variant=minbase", f"--include={packages}"),
            f"--customize-hook=copy-in {python} {_BASE_PYTHON.parent}",
            f'--customize-hook=ln -s {_BASE_PYTHON}/bin/python3 "$1/usr/local/bin"',
            *("trixie", archive),
        )
        _run("podman", "import", "--quiet", archive, BASE_IMAGE)


def build_image(name: str, dependencies: Path, source: Path = ROOT) -> None:
    """Build the image of a checkout on `BASE_IMAGE`."""
    arguments = {"BASE": BASE_IMAGE, "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "/wheels"}
    _run(
        *("podman", "build", "--quiet", "--format=docker", "--tag", name),
        # These let the build run inside a container, as in many CI systems.
        *("--isolation=chroot", "--ulimit=nofile=1024:1024", "--ulimit=nproc=1000:1000"),
        *(f"--build-arg={key}={value}" for key, value in arguments.items()),
        f"--volume={dependencies}:/wheels:ro",
        *("--file=deploy/container/Containerfile", "."),
        cwd=source,
    )


def write_checksums(output: Path) -> None:
    """Write SHA256SUMS for all files of the directory, in the format of `sha256sum`."""
    lines = []
    for path in sorted(output.iterdir()):
        with path.open("rb") as file:
            lines.append(f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}\n")
    (output / "SHA256SUMS").write_text("".join(lines))


def _install_python(directory: Path, prefix: Path) -> None:
    """Install Python with pip into a directory that works once it is moved to `prefix`."""
    _run(
        *("micromamba", "create", "--quiet", "--yes", "--always-copy", "--no-pyc"),
        *("--prefix", directory, "--relocate-prefix", prefix),
        *("--override-channels", "--channel=conda-forge", f"python={PYTHON}", "pip"),
    )


def _install_environment(environment: Path, wheel: Path, dependencies: Path) -> None:
    """Install Python and Trimast into a directory that works once it is moved to `PREFIX`."""
    _install_python(environment, PREFIX)
    python = environment / "bin" / f"python{PYTHON}"
    pip = (python, "-I", "-m", "pip", "-q", "--disable-pip-version-check")
    install = (*pip, "install", "--no-compile", "--no-index", "--find-links", dependencies)
    _run(*install, "--require-hashes", "-r", LOCK)
    # This fails if the lock file lacks a dependency.
    _run(*install, "--find-links", wheel.parent, f"trimast[results]=={VERSION}")
    _run(*pip, "uninstall", "--yes", *_PACKAGING_TOOLS)
    _copy_licenses(environment)
    _remove_matches(environment, _UNUSED_IN_PACKAGES)
    for path in (environment / "bin").iterdir():
        if path.name not in ("trimast", "python", "python3", python.name, "uv"):
            _remove(path)
    script = environment / "bin" / "trimast"
    script.write_text(script.read_text().replace(str(environment), str(PREFIX)))
    _compile_library(environment, PREFIX)


def _compile_library(environment: Path, prefix: Path) -> None:
    """Compile the modules of a Python that is going to be moved to `prefix`."""
    python = environment / "bin" / f"python{PYTHON}"
    # Package managers need not preserve modification times, and only root could compile again.
    compile_all = ("-m", "compileall", "-q", "-f", "-j0", "--invalidation-mode=unchecked-hash")
    library = environment / "lib" / python.name
    _run(python, "-I", *compile_all, "-x", "/tests?/", "-s", environment, "-p", prefix, library)


def _copy_licenses(environment: Path) -> None:
    """Keep the license of each conda package in a directory that also records its version."""
    for path in (environment / "conda-meta").glob("*.json"):
        record = json.loads(path.read_text())
        licenses = Path(record["link"]["source"], "info", "licenses")
        if record["name"] not in _PACKAGING_TOOLS and licenses.is_dir():
            shutil.copytree(licenses, environment / "licenses" / path.stem)


def _remove_matches(directory: Path, patterns: Sequence[str]) -> None:
    for path in [path for pattern in patterns for path in directory.glob(pattern)]:
        _remove(path)


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _run(*command: str | Path, cwd: Path = ROOT) -> None:
    """Run a command, and show its output only if it fails."""
    done = subprocess.run(
        command, cwd=cwd, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    if done.returncode:
        raise SystemExit(f"{done.stdout}\nThis command failed: {' '.join(map(str, command))}")


def build_release(artifacts: Sequence[str], output: Path) -> None:
    """Fill an empty directory. The wheel is always built, and SHA256SUMS is written last."""
    wheel = build_wheel(output)
    shutil.copy(LOCK, output)
    with tempfile.TemporaryDirectory(prefix="trimast-dependencies-") as name:
        dependencies = Path(name)
        if {"packages", "image"} & set(artifacts):
            download_dependencies(dependencies)
        if "packages" in artifacts:
            build_packages(output, wheel, dependencies)
        if "image" in artifacts:
            build_base_image()
            build_image(IMAGE, dependencies)
            archive = output / f"trimast-{VERSION}-image-{ARCHITECTURE}.tar"
            _run("podman", "save", "--quiet", "--output", archive, IMAGE)
    write_checksums(output)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("artifacts", nargs="*", metavar="ARTIFACT", help=", ".join(PROGRAMS))
    artifacts = parser.parse_args().artifacts or list(PROGRAMS)
    for artifact in artifacts:
        if artifact not in PROGRAMS:
            parser.error(f"unknown artifact {artifact!r}; choose from {', '.join(PROGRAMS)}")
        if missing := [each for each in PROGRAMS[artifact] if shutil.which(each) is None]:
            parser.error(
                f"cannot build the {artifact} without {' and '.join(missing)}; install what is "
                "missing, or name other artifacts, as in `make dist ARTIFACTS=wheel`"
            )
    if ARCHITECTURE is None and artifacts != ["wheel"]:
        parser.error("the image and the packages can be built only on x86_64 and aarch64")
    os.umask(0o022)  # All users must be able to read the installed files.
    output = ROOT / "dist"
    shutil.rmtree(output, ignore_errors=True)
    output.mkdir()
    build_release(artifacts, output)
    sys.stdout.write((output / "SHA256SUMS").read_text())


if __name__ == "__main__":
    main()
