"""Run the tests that depend on privileges as an ordinary user: `make test-unprivileged`.

A test file is selected if it checks the uid (other than to skip a test) or the isolation. Of the
files that start processes for each test, only the test functions that do so are selected, be it
through a fixture or another function of their file.

The user may be unable to read the checkout, so the tests run in a temporary copy of the checkout
and of the installed packages. Arguments are passed to pytest.
"""

import ast
import contextlib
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

from tests.harness.orphans import adopt_orphans
from trimast.process.uv import find_uv

ROOT: Final = Path(__file__).parents[1]
NOBODY: Final = 65_534
_DEPENDS_ON_PRIVILEGES: Final = re.compile(
    r"^(?!.*skipif).*"
    r"\b(gete?uid|IS_ROOT|V1Groups|find_groups|has_cgroups(?!=)|isolation_of|own_name"
    r"|(shared_)?held: Rig)\b",
    re.MULTILINE,
)
"""The fixtures `held` and `shared_held` have cgroups only if the user may create them."""
_STARTS_PROCESSES: Final = re.compile(
    r"tests/(conformance|integration|agent/launcher(?!/cgroups)|agent/runtime/podman)/"
)


def select_tests(root: Path) -> Iterator[str]:
    """Yield the pytest ids of the selected files and functions, relative to `root`."""
    for path in sorted(root.glob("tests/**/test_*.py")):
        name = str(path.relative_to(root))
        source = path.read_text(encoding="utf-8")
        if not _DEPENDS_ON_PRIVILEGES.search(source):
            continue
        if _STARTS_PROCESSES.match(name):
            yield from (f"{name}::{test}" for test in _select_functions(source))
        else:
            yield name


def _select_functions(source: str) -> Iterator[str]:
    nodes = ast.parse(source).body
    functions = {
        node.name: ast.unparse(node) for node in nodes if isinstance(node, ast.FunctionDef)
    }
    dependent = {name for name, code in functions.items() if _DEPENDS_ON_PRIVILEGES.search(code)}
    for name, code in functions.items():
        # The code of a function includes its own name.
        if name.startswith("test_") and dependent.intersection(re.findall(r"\w+", code)):
            yield name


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
            [python, "-m", "pytest", "--root-runs-too", *arguments, *select_tests(ROOT)],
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
            " To run them, use `make clean test PYTHON=...` with one that all may run."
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
    adopt_orphans()
    # Not in $TMPDIR, which may be private to root.
    with tempfile.TemporaryDirectory(prefix="trimast-", dir="/tmp") as name:
        try:
            copy_project(Path(name))
            return run_pytest(Path(name), arguments)
        finally:
            kill_descendants()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
