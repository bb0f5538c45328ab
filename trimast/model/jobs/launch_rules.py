"""The rules for the task of an instance, once its item and ports are filled in.

Masters apply them to a submitted job, and agents to each order, so an accepted job is not refused
later. An agent also gets jobs that earlier releases have accepted: a rule that is meant only for
new jobs belongs in validation.py.
"""

from functools import lru_cache

from trimast.model.checks import Probe, ProbeKind
from trimast.model.command import validate_command, validate_uris
from trimast.model.container import (
    PORT_NUMBERS,
    PROTOCOLS,
    TERMINAL_SIDE_MAX,
    ContainerInfo,
    validate_volume,
)
from trimast.model.gpu_shares import check_gpus
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE, KILL_SIGNALS
from trimast.model.jobs.environments import NOT_WITH_IMAGE, validate_python_request
from trimast.model.jobs.image_reference import parse_image_reference
from trimast.model.jobs.process_options import Environment, ProcessOptions
from trimast.model.resources import SCALAR_MILLI_MAX, Resources
from trimast.model.strings import validate_argument
from trimast.model.task import Limits, TaskInfo, has_image


def check_launch(task: TaskInfo, options: ProcessOptions) -> None:
    """Raise a ValueError that names the field of the job, unless an agent can run this task."""
    is_in_image = has_image(task)
    if error := validate_command(task.command, has_image=is_in_image):
        raise ValueError(f"command: {error}")
    if error := validate_uris(task.command.uris):
        raise ValueError(f"uris: {error}")
    _check_resources(task.resources, task.limits)
    if task.container is not None:
        _check_container(task.container)
    if task.health_check is not None:
        _check_probe(task.health_check.check.probe, is_in_image=is_in_image)
    if task.check is not None:
        _check_probe(task.check.probe, is_in_image=is_in_image)
    _check_options(options)
    if options.environment is not None:
        _check_environment(options.environment, task)


@lru_cache(maxsize=64)  # The instances of a job mostly have equal resources.
def _check_resources(resources: Resources, limits: Limits) -> None:
    if resources.is_empty:
        raise ValueError("resources: must not be empty")
    amounts = resources.amounts
    check_gpus(amounts.scalar_milli("gpus") / 1000)
    for name, limit_milli in limits:
        request_milli = amounts.scalar_milli(name)
        if not request_milli:
            raise ValueError(f"resources: {name} has a limit, and so must be more than 0")
        if limit_milli is not None and not request_milli <= limit_milli <= SCALAR_MILLI_MAX:
            raise ValueError(
                f"resources: the limit of {name} must be between its request and"
                f" {SCALAR_MILLI_MAX // 1000}"
            )


def _check_container(container: ContainerInfo) -> None:
    for mapping in container.port_mappings:
        if mapping.host_port not in PORT_NUMBERS or mapping.container_port not in PORT_NUMBERS:
            raise ValueError("publish: ports must be from 1 to 65535")
        if mapping.protocol not in PROTOCOLS:
            raise ValueError("publish: the protocol must be tcp or udp")
    if container.terminal is not None and max(container.terminal) > TERMINAL_SIDE_MAX:
        raise ValueError(f"terminal: must have at most {TERMINAL_SIDE_MAX} rows and columns")
    if container.image is None:
        return
    try:
        parse_image_reference(container.image.name)
    except ValueError as image_error:
        raise ValueError(f"image: {image_error}") from None
    for volume in container.image.volumes:
        if error := validate_volume(volume):
            raise ValueError(f"volumes: a volume {error}")


def _check_probe(probe: Probe, *, is_in_image: bool) -> None:
    if probe.kind is not ProbeKind.COMMAND:
        if probe.port not in PORT_NUMBERS:
            raise ValueError(f"health.port: must be from 1 to 65535, not {probe.port}")
        if probe.path and not probe.path.startswith("/"):
            raise ValueError("health.http: must start with '/' (example: /ready)")
        return
    if is_in_image:
        # The command would run outside of the container.
        raise ValueError("health.command: cannot be combined with `image`; use `http` or `port`")
    if probe.command is None:
        raise ValueError("health.command: is required")
    if error := validate_command(probe.command):
        raise ValueError(f"health.command: {error}")


def _check_options(options: ProcessOptions) -> None:
    if options.kill_signal not in KILL_SIGNALS:
        raise ValueError(f"kill_signal: must be one of {', '.join(KILL_SIGNALS)}")
    paths = (("cwd", options.workdir), ("output", options.output), ("error", options.error))
    for field, path in paths:
        if path and (error := validate_argument(path)):
            raise ValueError(f"{field}: {error}")


def _check_environment(environment: Environment, task: TaskInfo) -> None:
    if has_image(task):
        raise ValueError(f"environment: {NOT_WITH_IMAGE}")
    # Agents name a directory after the digest. `validate_uris` has checked that it is hexadecimal.
    checksums = [uri.checksum for uri in task.command.uris if uri.path == ENVIRONMENT_ARCHIVE]
    if checksums != [("sha256", environment.digest)]:
        raise ValueError(
            f"environment.digest: must be the SHA-256 of the uri named {ENVIRONMENT_ARCHIVE};"
            " use `requirements`, from which clients derive both"
        )
    if error := validate_python_request(environment.python):
        raise ValueError(f"environment.python: {error}")
    for path in environment.import_paths:
        is_outside = path.startswith("/") or ".." in path.split("/")
        if not path or is_outside or ":" in path or validate_argument(path):
            raise ValueError(
                f"environment.import_paths: {path[:80]!r} must be a relative path without"
                " '..' or ':'"
            )
    if not (environment.shared_python or environment.shared_module):
        return
    interpreter = environment.shared_python
    if not interpreter.startswith("/") or validate_argument(interpreter):
        raise ValueError("environment.shared_python: must be an absolute path")
    if not environment.shared_module.isidentifier():
        raise ValueError("environment.shared_module: must be the name of a top-level module")
