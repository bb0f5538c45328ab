"""The settings of podman: which program, and what containers may access on the machine."""

import shlex
from pathlib import Path
from typing import Final

from msgspec import Struct

from trimast.agent.config import AgentConfig
from trimast.agent.core.limits import ImagePull


class PodmanRules(Struct, frozen=True):
    """The podman settings; see `agent/config.py`.

    Attributes:
        program: A path, or a name to search for in PATH; "" to disable podman.
        image_uids: A uid in this range maps to root in its image, and the next uids to other users.
        args: Additional arguments for every podman command; `run_args` are for `podman run` only.
    """

    program: str = "podman"
    args: tuple[str, ...] = ()
    run_args: tuple[str, ...] = ()
    pull: ImagePull = ImagePull.IF_NOT_PRESENT
    pull_timeout_ms: int = 900_000
    start_timeout_ms: int = 60_000
    volume_roots: tuple[str, ...] = ()
    devices: tuple[str, ...] = ()
    parameters: tuple[str, ...] = ()
    image_uids: range = range(0)
    auth_directory: Path | None = None
    keep_ms: int = 0
    new_privileges: bool = False


NO_PODMAN: Final = PodmanRules(program="")


def podman_rules(config: AgentConfig) -> PodmanRules:
    return PodmanRules(
        program=config.podman,
        args=tuple(shlex.split(config.podman_args)),
        run_args=tuple(shlex.split(config.podman_run_args)),
        pull=ImagePull(config.image_pull),
        pull_timeout_ms=config.image_pull_timeout_ms,
        start_timeout_ms=config.podman_start_timeout_ms,
        volume_roots=config.volume_host_roots,
        devices=config.podman_devices,
        parameters=config.podman_parameters,
        image_uids=config.client_image_uids,
        auth_directory=config.image_auth_dir,
        keep_ms=config.image_keep_ms,
        new_privileges=config.allow_new_privileges,
    )
