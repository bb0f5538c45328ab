"""Reads, deletes or refuses what earlier releases have left in a work directory.

No other code of an agent knows their formats.
"""

import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.agent.launcher.messages import Greeting
from trimast.model.jobs.sandbox_paths import HiddenResults

BOUNDS_FILE: Final = ".incarnation"
"""The file beside the sandboxes that every release since 1.1 writes; see `Checksums.recover`."""

_OBSOLETE_DIRECTORIES: Final = ("ballast", "python", "launcher/open-pulls")
_OBSOLETE_FILES: Final = (
    *("foreign-use.json", "sampling-seed"),
    *("launcher/shortage", "slaves/.capacity.json"),
)
"""The state of the disk accounting of release 1.2."""

FORMER_CHECKSUM_KINDS: Final = {
    "contents": ("contents.3", HiddenResults.ALL),
    "sizes": ("sizes.3", HiddenResults.ALL),
    "contents.2": ("contents.3", HiddenResults.NONE),
    "sizes.2": ("sizes.3", HiddenResults.NONE),
}
"""The checksums of releases 1.2 and 2.0, with today's name and the files that they cover."""


def delete_obsolete_files(work_dir: Path) -> None:
    """Delete what only release 1.2 has used. This blocks."""
    for name in _OBSOLETE_DIRECTORIES:
        shutil.rmtree(work_dir / name, ignore_errors=True)
    for name in _OBSOLETE_FILES:
        with suppress(OSError):
            (work_dir / name).unlink()


def validate_sandboxes(sandboxes: Path) -> str | None:
    """Return why this release cannot take over a directory of sandboxes, or None if it can."""
    # Only this marker of a crash says which results of release 1.0 may be truncated.
    if (sandboxes / ".running").exists() and not (sandboxes / BOUNDS_FILE).exists():
        return (
            "was last used by release 1.0, and was left unchanged. Start the agent of release 1.2"
            " there, drain it, and stop it before you upgrade it"
        )
    return None


def validate_launcher(greeting: Greeting) -> str | None:
    """Return why this release can neither use nor replace a running launcher, or None."""
    if greeting.shortages is None:
        return (
            f"the launcher (process {greeting.pid}) is older than release 1.2. Its tasks keep"
            " running, and nothing was changed. Start the agent of release 1.2, drain it, and"
            " restart it, which replaces the launcher. Then upgrade it"
        )
    return None


def can_mount_sandbox(greeting: Greeting) -> bool:
    """Return `Greeting.can_mount_sandbox`, unless the launcher may be of release 1.2.

    That release has another flag at this position, and nothing tells it from release 2.0.
    """
    return greeting.can_mount_sandbox and bool(greeting.build)
