"""Run the tests that depend on privileges as an ordinary user: `make test-unprivileged`.

A test file is selected if it checks the uid (other than to skip a test) or uses cgroups. Of the
files that start clusters, only the test functions that do so are selected.

The user may be unable to read the checkout, so the tests run in a temporary copy of the checkout
and of the installed packages. Arguments are passed to pytest.
"""

import ast
import contextlib
import ctypes
import os
import re
import shutil
import stat
import subprocess
import sys
import sysconfig
import tempfile
import venv
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import psutil

from trimast.process.uv import find_uv

ROOT: Final = Path(__file__).parents[1]
NOBODY: Final = 65_534
_DEPENDS_ON_PRIVILEGES: Final = re.compile(
    r"^(?!.*skipif).*\b(gete?uid|cgroup_root|has_cgroups|kind_of|own_name)\b", re.MULTILINE
)
_STARTS_CLUSTERS: Final = ("conformance", "integration")
_PR_SET_CHILD_SUBREAPER: Final = 36


def select_tests(root: Path) -> Iterator[str]:
    """Yield the pytest ids of the selected files and functions, relative to `root`."""
    for path in sorted(root.glob("tests/**/test_*.py")):
        name, source = path.relative_to(root), path.read_text(encoding="utf-8")
        if not _DEPENDS_ON_PRIVILEGES.search(source):
            continue
        if name.parts[1] not in _STARTS_CLUSTERS:
            yield str(name)
            continue
        for node in ast.parse(source).body:
            if (
                isinstance(node, ast.FunctionDef)
                and node.name.startswith("test_")
                and _DEPENDS_ON_PRIVILEGES.search(ast.unparse(node))
            ):
                yield f"{name}::{node.name}"


def copy_project(directory: Path) -> None:
    """Fill the directory with what the tests need, and give it to the user."""
    checkout = directory / "checkout"
    hidden = shutil.ignore_patterns(".*", "build")
    shutil.copytree(ROOT, checkout, symlinks=True, ignore=hidden)
    venv.create(directory / "venv", symlinks=True)
    [site_packages] = directory.glob("venv/lib/python*/site-packages")
    shutil.copytree(
        sysconfig.get_path("purelib"),
        site_packages,
        ignore=shutil.ignore_patterns("__editable__*"),
        copy_function=_link_or_copy,
        dirs_exist_ok=True,
    )
    (site_packages / "checkout.pth").write_text(str(checkout))
    _link_or_copy(find_uv(), str(directory / "venv" / "bin" / "uv"))
    (directory / "tmp").mkdir()
    # Agents call podman if they find it, and rootless podman leaves files in /tmp and /dev/shm.
    (directory / "bin").mkdir()
    programs = {path.name: path for name in ("/bin", "/usr/bin") for path in Path(name).iterdir()}
    for name in programs.keys() - {"podman"}:
        (directory / "bin" / name).symlink_to(programs[name])
    # Hard links keep their owner, since they are the files of the real environment.
    not_linked = ("(", "-type", "d", "-o", "-links", "1", ")")
    chown = ("-exec", "chown", "-h", f"{NOBODY}:{NOBODY}", "{}", "+")
    subprocess.run(["find", directory, *not_linked, *chown], check=True)


def _link_or_copy(source: str, target: str) -> None:
    """Link a file that everybody can read, which is much faster than copying it."""
    if os.stat(source).st_mode & stat.S_IROTH:
        with contextlib.suppress(OSError):  # It may be on another file system.
            os.link(source, target)
            return
    shutil.copy2(source, target)


def run_pytest(directory: Path, arguments: list[str]) -> int:
    """Run pytest as the user in the copy, and return its exit code."""
    python = directory / "venv" / "bin" / "python"
    try:
        return subprocess.call(
            [python, "-m", "pytest", *arguments, *select_tests(ROOT)],
            cwd=directory / "checkout",
            env={
                "HOME": str(directory),
                "TMPDIR": str(directory / "tmp"),
                "PATH": f"{python.parent}:{directory / 'bin'}",
                "LANG": "C.UTF-8",
            },
            user=NOBODY,
            group=NOBODY,
            extra_groups=[],
        )
    except PermissionError:
        print(
            f"SKIPPED: the tests as an ordinary user, who cannot execute {python.resolve()}."
            " To run them, use `make clean test PYTHON=/usr/bin/python3`."
        )
        return 0


def kill_descendants() -> None:
    """Kill whatever the tests have left running, such as idle launchers."""
    while descendants := psutil.Process().children(recursive=True):
        for process in descendants:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        psutil.wait_procs(descendants, timeout=1)


def main(arguments: list[str]) -> int:
    if os.geteuid() != 0:
        return 0  # The main run is already unprivileged.
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # Not in $TMPDIR, which may be private to root.
    with tempfile.TemporaryDirectory(prefix="trimast-", dir="/tmp") as name:
        try:
            copy_project(Path(name))
            return run_pytest(Path(name), arguments)
        finally:
            kill_descendants()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
