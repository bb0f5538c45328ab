"""Runs uv on the submitting machine."""

import os
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from trimast.jobs.environments.declarations import CannotDescribe, ConflictingUrls, Unsatisfiable
from trimast.jobs.environments.wheels import Wheel, read_wheel
from trimast.process import uv_messages
from trimast.process.package_index import index_variables
from trimast.process.uv import find_uv

TIMEOUT_S: Final = 1800
OPTIONAL_TIMEOUT_S: Final = 120
_CHARS_SHOWN: Final = 8_000
_PLAIN: Final = ("--no-header", "--no-annotate")
_WITH_SOURCES: Final = (*_PLAIN, "--emit-index-annotation")
_FURTHER_SOURCES: Final = ("UV_CONFIG_FILE", "UV_EXTRA_INDEX_URL", "UV_FIND_LINKS", "UV_INDEX")
_ZIP_EPOCH: Final = "315532800"
"""The start of 1980, the earliest time that a wheel can record."""


class Uv:
    """The commands of uv. All of them raise `Unsatisfiable` or `CannotDescribe`.

    Args:
        is_optional: See `Request`.
    """

    def __init__(self, *, is_optional: bool) -> None:
        self._timeout_s = OPTIONAL_TIMEOUT_S if is_optional else TIMEOUT_S

    def export(self, directory: Path, *arguments: str) -> str:
        """Return the pins in a lock file, without using the network."""
        # With --locked, uv would resolve again wherever the index differs from that of the lock.
        command = ["export", "--frozen", *_PLAIN, *arguments]
        return self._run(command, directory, f"read the lock file of {directory}")

    def run_python(
        self, requirement: str, arguments: Sequence[str], directory: Path, purpose: str
    ) -> str:
        """Return the output of Python in an environment with a package, which uv caches."""
        # Unlike `uv run`, this ignores the indexes and constraints of the project.
        command = ["tool", "run", "--python", sys.executable, "--from", requirement, "python"]
        return self._run([*command, *arguments], directory, purpose)

    def compile(self, arguments: Sequence[str], directory: Path, oldest_python: str) -> str:
        """Return pins that hold on all platforms, for this version of Python and later ones."""
        command = ["pip", "compile", "--universal", "--generate-hashes", *_WITH_SOURCES]
        command += ["--python", sys.executable, "--python-version", oldest_python]
        return self._run([*command, *arguments], directory, "resolve them")

    def locate(
        self,
        pins: Iterable[str],
        options: Sequence[str],
        directory: Path,
        *,
        is_public: bool = False,
    ) -> str:
        """Return the given pins, each with a comment that names the index that has it.

        Args:
            is_public: Ask only the default index.
        """
        command = ["pip", "compile", "--no-deps", *_WITH_SOURCES, "--python", sys.executable]
        # An earlier index may have only other versions. Nothing is installed from the result.
        command += ["--index-strategy", "unsafe-first-match", *options]
        ignored: Sequence[str] = ()
        if is_public:
            command.append("--no-config")
            ignored = _FURTHER_SOURCES
        with TemporaryDirectory(prefix="trimast-") as temporary:
            file = Path(temporary, "requirements.in")
            file.write_text("\n".join(pins), encoding="utf-8")
            return self._run(
                [*command, str(file)], directory, "find the installed packages", ignored
            )

    def build(self, source: Path, python: str) -> Wheel:
        """Return the wheel of a directory or a source distribution."""
        directory = source if source.is_dir() else source.parent
        with TemporaryDirectory(prefix="trimast-") as output:
            command = ["build", "--wheel", "--python", python, "--out-dir", output, str(source)]
            self._run(command, directory, f"build {source}")
            [wheel] = Path(output).glob("*.whl")
            return read_wheel(wheel)

    def _run(
        self,
        command: Sequence[str],
        directory: Path,
        purpose: str,
        ignored_variables: Sequence[str] = (),
    ) -> str:
        variables = {**os.environ, **index_variables(os.environ), "SOURCE_DATE_EPOCH": _ZIP_EPOCH}
        for name in ("UV_LOCKED", "UV_PROJECT", "UV_WORKING_DIR"):  # They contradict our arguments.
            variables.pop(name, None)
        for name in ignored_variables:
            variables.pop(name, None)
        try:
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
        if result.returncode == 0:
            return result.stdout
        message = f"uv cannot {purpose}:\n{result.stderr[-_CHARS_SHOWN:].rstrip()}"
        if uv_messages.has_conflicting_urls(result.stderr):
            raise ConflictingUrls(message)
        # A build also reports this if its own tools are missing.
        if uv_messages.is_unsatisfiable(result.stderr) and command[0] == "pip":
            raise Unsatisfiable(message)
        raise CannotDescribe(message)
