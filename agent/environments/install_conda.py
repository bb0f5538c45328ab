"""Installs conda packages into a new prefix, and records the variables of its activation.

    python install_conda.py LIBRARIES DESCRIPTION PREFIX CACHE VARIABLES

This program runs as the user of a build, and imports only the standard library and the copy of
py-rattler in LIBRARIES. It reports an error in the form that uv uses.
"""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

if __name__ == "__main__":
    sys.path.insert(0, sys.argv[1])  # PYTHONPATH would reach the scripts of packages too.

import rattler
from rattler.install import InstallerReporter
from rattler.shell import ActivationVariables, Shell, activate

_SHELL_VARIABLES = ("_", "OLDPWD", "PWD", "SHLVL", "PS1")


class _ScriptFailures(InstallerReporter):
    """Collects the packages whose post-link script has failed, which rattler would ignore."""

    def __init__(self) -> None:
        self.failed: list[str] = []
        self._started: list[str] = []

    def on_post_link_start(self, package_name: str, script_path: str) -> int:
        self._started.append(package_name)
        return len(self._started) - 1

    def on_post_link_complete(self, index: int, success: bool) -> None:
        if not success:
            self.failed.append(self._started[index])


def parse_record(package: dict[str, Any]) -> rattler.RepoDataRecord:
    fields = dict(package)
    url = fields.pop("url")
    fields["build"] = rattler.BuildString.new_unchecked(fields["build"])
    for algorithm in fields.keys() & {"md5", "sha256"}:
        fields[algorithm] = bytes.fromhex(fields[algorithm])
    channel, _, filename = url.rsplit("/", 2)
    return rattler.RepoDataRecord(rattler.PackageRecord(**fields), filename, url, channel)


def check_machine(records: list[rattler.RepoDataRecord]) -> None:
    """Raise ValueError for a package that cannot run here. One for CUDA can run without a GPU."""
    platform = str(rattler.Subdir.current())
    detected = (package.into_generic() for package in rattler.VirtualPackage.detect())
    glibc = next((str(found.version) for found in detected if found.name == "__glibc"), "0")
    library = rattler.PackageRecord("__glibc", glibc, rattler.BuildString("0"), 0, platform)
    for record in records:
        if record.subdir not in (platform, "noarch"):
            raise ValueError(
                f"{record.file_name} is for {record.subdir}, but the agent is {platform}; choose"
                " other agents with --constraint"
            )
        for dependency in record.depends:
            is_glibc = dependency.startswith("__glibc")
            if is_glibc and not rattler.MatchSpec(dependency).matches(library):
                raise ValueError(
                    f"{record.file_name} needs {dependency}, but the agent has {glibc}; submit an"
                    f" environment.yml with CONDA_OVERRIDE_GLIBC={glibc}"
                )


async def install(records: list[rattler.RepoDataRecord], prefix: Path, cache: Path) -> None:
    scripts = _ScriptFailures()  # type: ignore[abstract]  # The other methods do nothing.
    await rattler.install(
        records,
        prefix,
        cache_dir=cache,
        execute_link_scripts=True,
        show_progress=False,
        reporter=scripts,
        # Through a hard link, a write would reach other environments.
        config=rattler.Config.from_toml("allow-hard-links = false"),
    )
    if scripts.failed:
        raise ValueError(f"the post-link script of {', '.join(scripts.failed)} has failed")


def run_activation(prefix: Path) -> dict[str, str]:
    """Return the variables that activation sets. PATH has only the entries that it adds."""
    search_path = os.environ["PATH"].split(os.pathsep)
    script = activate(prefix, ActivationVariables(None, search_path), Shell.bash).script
    # Without this, the first task that draws text would try to change the environment.
    cache_fonts = '[ ! -x "$CONDA_PREFIX/bin/fc-cache" ] || fc-cache'
    command = ["bash", "-c", f"{{\n{script}\n{cache_fonts}\n}} >&2; env -0"]
    output = os.fsdecode(subprocess.check_output(command))
    variables = {}
    for assignment in output.split("\0")[:-1]:
        name, _, value = assignment.partition("=")
        if name not in _SHELL_VARIABLES and os.environ.get(name) != value:
            variables[name] = value
    added = [entry for entry in variables["PATH"].split(os.pathsep) if entry not in search_path]
    variables["PATH"] = os.pathsep.join(added)
    return variables


def main(description_file: Path, prefix: Path, cache: Path, variables_file: Path) -> None:
    description = json.loads(description_file.read_bytes())
    records = [parse_record(package) for package in description["packages"]]
    check_machine(records)
    asyncio.run(install(records, prefix, cache))
    variables = run_activation(prefix) | description["variables"]
    variables_file.write_text(json.dumps(variables))


if __name__ == "__main__":
    status = 0
    try:
        main(*map(Path, sys.argv[2:]))
    except Exception as error:  # The exceptions of rattler have no common base class.
        sys.stderr.write(f"error: {error}\n\n")
        status = 1
    os._exit(status)  # The threads of rattler may still call into an interpreter that finalizes.
