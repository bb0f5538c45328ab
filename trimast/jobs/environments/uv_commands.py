"""Runs uv on the submitting machine."""

import json
import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from trimast.jobs.environments.credentials import redact
from trimast.jobs.environments.declarations import CannotDescribe, ConflictingUrls, Unsatisfiable
from trimast.jobs.environments.inputs import OWN_PYTHON, Request
from trimast.jobs.environments.python_versions import minor_of
from trimast.jobs.environments.wheels import Wheel, read_members, read_wheel, rewrite_wheel
from trimast.process import uv_messages
from trimast.process.package_index import index_variables
from trimast.process.uv import find_uv

TIMEOUT_S: Final = 1800
OPTIONAL_TIMEOUT_S: Final = 120
_CHARS_SHOWN: Final = 8_000
_AS_LOCK: Final = ("--no-header", "--format", "pylock.toml")
_FOR_LINUX: Final = () if sys.platform == "linux" else ("--python-platform", "linux")
_TORCH_BACKEND: Final = re.compile(r"\+(cpu|cu[0-9]{2,3}|rocm[0-9.]{3,5})$")


class Uv:
    """The commands of uv. All of them raise `Unsatisfiable` or `CannotDescribe`."""

    def __init__(self, request: Request) -> None:
        self._timeout_s = OPTIONAL_TIMEOUT_S if request.is_optional else TIMEOUT_S
        self._user_python = request.user_python

    def find_python(self, python: str) -> str | None:
        """Return the user's interpreter or Trimast's, if one has that minor version."""
        known = {OWN_PYTHON: sys.executable, self._user_python.minor: self._user_python.executable}
        return known.get(minor_of(python))

    def export(self, directory: Path, *arguments: str) -> dict[str, Any]:
        """Return a lock file of uv as a pylock.toml."""
        # With --locked, uv would resolve again wherever the index differs from that of the lock.
        command = ["export", "--frozen", *_AS_LOCK, *arguments]
        return tomllib.loads(self._run(command, directory, f"read the lock file of {directory}"))

    def run_python(
        self, requirement: str, arguments: Sequence[str], directory: Path, purpose: str
    ) -> str:
        """Return the output of Python in an environment with a package, which uv caches."""
        # Unlike `uv run`, this ignores the indexes and constraints of the project.
        command = ["tool", "run", "--python", sys.executable, "--from", requirement, "python"]
        return self._run([*command, *arguments], directory, purpose)

    def compile(
        self,
        arguments: Sequence[str],
        directory: Path,
        python: str,
        *,
        output: Path,
        preferred: Iterable[tuple[str, str]],
    ) -> dict[str, Any]:
        """Return a pylock.toml for agents with a version of Python. Its paths start at `output`.

        Args:
            preferred: Names and versions, which are chosen wherever the requirements allow it.
        """
        # uv keeps the versions that it finds in its output file.
        lines = ['lock-version = "1.0"', 'created-by = "trimast"', "packages = ["]
        for name, version in preferred:
            lines.append(f'{{name = {json.dumps(name)}, version = "{version}"}},')
        lines.append("]")
        lock = output / "pylock.toml"
        lock.write_text("\n".join(lines), encoding="utf-8")
        command = ["pip", "compile", *self._select_target(python), f"--output-file={lock}"]
        return tomllib.loads(self._run([*command, *arguments], directory, "resolve them"))

    def locate(self, pin: str, directory: Path, python: str) -> dict[str, Any]:
        """Return a pylock.toml with the files that the user's indexes have for a pin."""
        with TemporaryDirectory(prefix="trimast-") as temporary:
            file = Path(temporary, "requirements.in")
            file.write_text(pin, encoding="utf-8")
            command = ["pip", "compile", "--no-deps", *self._select_target(python), str(file)]
            if backend := _TORCH_BACKEND.search(pin):
                # PyTorch tells its users to name its index in one command, which leaves no trace.
                with suppress(Unsatisfiable):
                    return tomllib.loads(self._run(command, directory, f"find {pin}"))
                command.append(f"--torch-backend={backend[1]}")
            return tomllib.loads(self._run(command, directory, f"find {pin}"))

    def _select_target(self, python: str) -> list[str]:
        """Return the options with which `uv pip compile` writes a lock for agents."""
        interpreter = self.find_python(python) or sys.executable
        return [*_AS_LOCK, *_FOR_LINUX, "--python", interpreter, "--python-version", python]

    def install(
        self,
        requirements: Path,
        prefix: Path,
        directory: Path,
        python: str,
        *,
        indexes: Mapping[str, str],
    ) -> None:
        """Install packages below a prefix as an agent would, without their dependencies.

        Args:
            indexes: Variables of uv. Other users could read a password in its arguments.
        """
        command = ["pip", "install", "--no-deps", "--prefix", str(prefix), "-r", str(requirements)]
        command += _FOR_LINUX
        interpreter = self.find_python(python)
        if interpreter is None:
            # Only the build of an extension module needs the job's Python, which is a download.
            target = ["--python", sys.executable, "--python-version", python]
            with suppress(CannotDescribe, Unsatisfiable):
                self._run([*command, *target], directory, "download it", indexes)
                return
        command += ["--python", interpreter or minor_of(python)]
        self._run(command, directory, "download it", indexes)

    def build(self, source: Path, python: str, *, original: Path) -> Wheel:
        """Return the wheel of a directory or a source distribution, with settings of `original`."""
        directory = original if original.is_dir() else original.parent
        with TemporaryDirectory(prefix="trimast-") as output:
            command = ["build", "--wheel", "--python", python, "--out-dir", output, str(source)]
            try:
                self._run(command, directory, f"build {original}")
            except CannotDescribe:
                if python != self._user_python.executable:
                    raise
                # An old setup.py imports NumPy or Cython, and counts on the user to install them.
                installed = [path for path in self._user_python.paths if path.endswith("-packages")]
                variables = {"PYTHONPATH": os.pathsep.join(installed)}
                self._run(command, directory, f"build {original}", variables)
            [wheel] = Path(output).glob("*.whl")
            # This drops its timestamps. SOURCE_DATE_EPOCH would change a version from Git.
            return rewrite_wheel(read_members(read_wheel(wheel)))

    def _run(
        self,
        command: Sequence[str],
        directory: Path,
        purpose: str,
        overrides: Mapping[str, str] | None = None,
    ) -> str:
        variables = {**os.environ, **index_variables(os.environ)}
        for name in ("UV_LOCKED", "UV_PROJECT", "UV_WORKING_DIR"):  # They contradict our arguments.
            variables.pop(name, None)
        variables.update(overrides or {})
        scratch = TemporaryDirectory(prefix="trimast-")
        try:
            if "compile" in command:
                variables["DIST_EXTRA_CONFIG"] = _redirect_egg_info(scratch.name)
                variables["SETUPTOOLS_SCM_WRITE_TO_SOURCE"] = "0"
            result = subprocess.run(
                [find_uv(), "--color", "never", "--no-progress", *command],
                cwd=directory,
                env=variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                encoding="utf-8",
                errors="replace",
                timeout=self._timeout_s,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise CannotDescribe(f"uv did not {purpose} within {self._timeout_s} s") from None
        finally:
            scratch.cleanup()
        if result.returncode == 0:
            return result.stdout
        message = f"uv cannot {purpose}:\n{redact(result.stderr)[-_CHARS_SHOWN:].rstrip()}"
        if uv_messages.has_conflicting_urls(result.stderr):
            raise ConflictingUrls(message)
        # A build also reports this if its own tools are missing.
        if uv_messages.is_unsatisfiable(result.stderr) and command[0] == "pip":
            raise Unsatisfiable(message)
        raise CannotDescribe(message)


def _redirect_egg_info(directory: str) -> str:
    """Return a configuration file with which setuptools writes metadata to a directory.

    uv asks the backend for dynamic dependencies in the user's own directory.
    """
    settings = Path(directory, "setuptools.cfg")
    settings.write_text(f"[egg_info]\negg_base = {directory}\n", encoding="utf-8")
    return str(settings)
