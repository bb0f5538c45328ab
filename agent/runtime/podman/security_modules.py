"""Lets containers work under AppArmor and SELinux, without taking any confinement from them."""

import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final

APPARMOR_PROFILES: Final = Path("/sys/kernel/security/apparmor/profiles")
SELINUX_MODE: Final = Path("/sys/fs/selinux/enforce")
STACKED_PROFILES: Final = (
    "AppArmor may deny its containers sockets and signals, because podman uses crun; install runc,"
    " name no other --runtime in --podman-args, and restart the agent"
)


def stacks_profiles(runtime: str) -> bool:
    """Return whether a container with `no-new-privileges` would keep the runtime's profile.

    crun then stacks the container's AppArmor profile on its own, which podman's rules do not
    expect. Source: github.com/containers/crun/issues/1385.
    """
    if Path(runtime).name != "crun":
        return False
    try:
        profiles = APPARMOR_PROFILES.read_bytes().splitlines()
    except OSError:  # There is no AppArmor, or podman is rootless and uses none.
        return False
    return any(profile.startswith(b"crun (") for profile in profiles)


def find_other_runtime(podman_args: Iterable[str], search_path: str) -> str:
    """Return the path of runc, or "" if it is missing or the operator has named a runtime."""
    if any(argument.partition("=")[0] == "--runtime" for argument in podman_args):
        return ""
    return shutil.which("runc", path=search_path) or ""


def label_option() -> str:
    """Return the suffix of a mount option that gives containers access under SELinux.

    It changes the labels of the source, so it is only for directories of the agent. The label is
    shared, because several containers use a cache or a volume.
    """
    return ",relabel=shared" if SELINUX_MODE.exists() else ""
