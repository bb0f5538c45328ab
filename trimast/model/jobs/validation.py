"""Rules for jobs that involve several fields, or that a JSON schema cannot express."""

from itertools import islice
from typing import Final

from trimast.model.command import validate_uris
from trimast.model.container import Network
from trimast.model.framework import ROLE_CHARS_MAX, validate_role
from trimast.model.ids import AgentId
from trimast.model.jobs.braces import count_placeholders
from trimast.model.jobs.choices import CALLERS_MAX
from trimast.model.jobs.info import ITEM, JobInfo, output_path, run_info, task_of
from trimast.model.jobs.items import ITEMS_BYTES_MAX
from trimast.model.jobs.names import NAME_CHARS_MAX, TIME_CHARS, validate_job_name
from trimast.model.jobs.placeholders import substitute_item
from trimast.model.jobs.process_options import RESERVED_VARIABLES
from trimast.model.ports import number_of_ports, ports_in
from trimast.model.resource_kind import validate_resource_name
from trimast.model.resources import SCALAR_MILLI_MAX
from trimast.model.strings import ARGUMENT_BYTES_MAX, validate_argument
from trimast.model.task import network_of, validate_task_settings

AFTER_MAX: Final = 100
SERVICE_COUNT_MAX: Final = 10_000
PATH_BYTES_MAX: Final = 4095
SHOWN_CHARS: Final = 40
"""How many characters of an invalid string an error message shows."""
CONSTRAINTS_MAX: Final = 1_000
RESOURCE_PARTS_MAX: Final = 1_000
"""The scheduler compares each constraint, and each amount, range and item, with many agents."""
STATIC_PORTS_MAX: Final = 65_535
EXPANSION_CHARS_MAX: Final = 2 * 1024 * 1024
"""The usual limit of Linux for all arguments and variables of a program."""
GANG_MAX: Final = 200
"""The leader starts all instances of a gang in one event loop iteration."""
COPIED_PAIRS_MAX: Final = 1_000 * GANG_MAX
COPIED_ARGUMENTS_MAX: Final = 2_000 * GANG_MAX
COPIED_PLACEHOLDERS_MAX: Final = 200 * GANG_MAX
"""The leader encodes a task for each instance. These limits are for all that start together."""


def check_job(job: JobInfo) -> None:
    """Raise a ValueError that names the invalid field, if there is one."""
    if job.name and (error := validate_job_name(job.name)):
        raise ValueError(f"name: {error}")
    error = validate_role(job.policy.role)
    if error is not None:
        raise ValueError(f"role: {error}")
    if len(job.policy.role) > ROLE_CHARS_MAX:
        raise ValueError(f"role: must have at most {ROLE_CHARS_MAX} characters")
    if job.run.items and len(job.run.items) != job.count:
        raise ValueError(f"count: is {job.count}, but there are {len(job.run.items)} items")
    if sum(len(item.encode()) for item in job.run.items) > ITEMS_BYTES_MAX:
        raise ValueError(
            f"items: must have at most {ITEMS_BYTES_MAX} bytes in total, with about 3 more for each"
            " value of a row; omit unused columns, or submit several jobs"
        )
    if job.policy.is_service and job.count > SERVICE_COUNT_MAX:
        raise ValueError(f"count: a service may have at most {SERVICE_COUNT_MAX} instances")
    if not job.count and (job.policy.is_gang or not job.policy.is_service):
        raise ValueError(
            "count: only a service without `gang` may have 0 instances; give it at least 1"
        )
    if job.policy.takes_name and (job.policy.is_service or job.policy.cron is not None):
        raise ValueError("replace: submitting a service or cron job again updates it, so omit this")
    _check_scale(job)
    if job.policy.cron is not None:
        _check_schedule(job)
    if job.policy.is_gang and job.count > GANG_MAX:
        raise ValueError(f"count: a gang may have at most {GANG_MAX} instances")
    if job.policy.is_gang and job.policy.max_parallel < job.count:
        raise ValueError(f"max_parallel: must be at least `count` ({job.count}) for a gang")
    if job.policy.is_at_most_once and (
        job.policy.is_service or job.policy.is_gang or job.policy.retries != 0
    ):
        raise ValueError("at_most_once: cannot be combined with `service`, `gang` or `retries`")
    if job.run.calls and (job.policy.is_service or job.policy.is_gang or job.policy.is_shared):
        raise ValueError("calls: cannot be combined with `service` or `gang`, or be `shared`")
    if job.run.calls and job.count > CALLERS_MAX:
        raise ValueError(f"count: a job with `calls` may have at most {CALLERS_MAX} instances")
    if job.policy.is_shared and job.run.template.command.user:
        raise ValueError(
            "user: a shared job runs as its role; an administrator can choose that Unix account:"
            " trimast account role:ROLE LOGIN"
        )
    if len(job.policy.after) > AFTER_MAX:
        raise ValueError(f"after: must list at most {AFTER_MAX} jobs")
    if sum(len(constraint.patterns) for constraint in job.policy.constraints) > CONSTRAINTS_MAX:
        raise ValueError(f"constraints: at most {CONSTRAINTS_MAX} are allowed, with alternatives")
    _check_resources(job)
    _check_expansion(job)
    _check_copies(job)
    _check_ports(job)
    _check_command(job)
    _check_paths(job)
    ports = sample_ports(job)
    error = validate_task_settings(run_info(job, 0, 0, task_of(job, 0, 0, AgentId(""), ports)))
    if error is not None:
        raise ValueError(error)


def _check_scale(job: JobInfo) -> None:
    scale = job.policy.scale
    example = "(example: scale = {min = 2, max = 20, cpu = 0.6})"
    if scale is None:
        return
    if not job.policy.is_service or job.policy.is_gang or job.run.items:
        raise ValueError("scale: needs `service`, and cannot be combined with `gang` or items")
    if scale.max < scale.min:
        raise ValueError(
            f"scale.max: must be at least `min` ({scale.min}), not {scale.max} {example}"
        )
    if scale.clamp(job.count) != job.count:
        raise ValueError(f"count: must be {scale.min} to {scale.max}, as in `scale`; or omit it")


def sample_ports(job: JobInfo) -> tuple[int, ...]:
    """Return the highest ports that could be allocated to an instance."""
    if not job.run.ports:
        return ()
    taken = set(ports_in(job.run.template.resources))
    return tuple(
        islice((port for port in range(65_535, 0, -1) if port not in taken), job.run.ports)
    )


def _check_schedule(job: JobInfo) -> None:
    if job.policy.is_service:
        raise ValueError("cron: cannot be combined with `service`")
    if job.policy.begin_ms:
        raise ValueError("cron: cannot be combined with `begin`; the schedule says when it runs")
    if len(job.name) > NAME_CHARS_MAX - TIME_CHARS:
        raise ValueError(
            f"name: the name of a cron job has at most {NAME_CHARS_MAX - TIME_CHARS} characters"
        )


def _check_resources(job: JobInfo) -> None:
    resources = job.run.template.resources
    spans = sum(len(spans) for _, spans in resources.ranges)
    items = sum(len(items) for _, items in resources.sets)
    if len(resources.scalars) + spans + items > RESOURCE_PARTS_MAX:
        raise ValueError(
            f"resources: must have at most {RESOURCE_PARTS_MAX} amounts, ranges and items"
        )
    for name, milli in resources.scalars:
        if not name.strip():
            raise ValueError("resources: a resource has no name")
        if error := validate_resource_name(name):
            raise ValueError(f"resources: {name[:SHOWN_CHARS]!r} {error}")
        if milli > SCALAR_MILLI_MAX:
            raise ValueError(f"resources: an amount must be at most {SCALAR_MILLI_MAX // 1000}")
    if number_of_ports(resources) > STATIC_PORTS_MAX:
        raise ValueError(f"resources: must have at most {STATIC_PORTS_MAX} ports")


def _check_expansion(job: JobInfo) -> None:
    """Refuse a small job whose placeholders would expand to a huge task, before they do."""
    if not job.run.items:
        return
    paths = (job.run.options.output, job.run.options.error)
    copies = sum(path.count("%") for path in paths)
    if job.run.is_filled_in:
        # An item that Slurm's patterns put into a path may have placeholders of its own.
        copies += copies * max(item.count("{}") for item in job.run.items)
        copies += _count_placeholders(job)
    item_chars = max(map(len, job.run.items))
    if copies * item_chars > EXPANSION_CHARS_MAX:
        raise ValueError(
            f"items: {copies} placeholders for an item of {item_chars} characters exceed the limit"
            f" of {EXPANSION_CHARS_MAX} characters; read the variable {ITEM} instead"
        )


def _check_copies(job: JobInfo) -> None:
    """Refuse a job whose start would keep each leader in turn from sending heartbeats."""
    # A service can be scaled without another submission.
    instances = GANG_MAX if job.policy.is_service else min(job.count, GANG_MAX)
    command = job.run.template.command
    pairs = len(command.environment) + len(job.run.parameters) + len(job.run.template.labels)
    for field, parts, count, copied_max in (
        ("env", "variables and labels", pairs, COPIED_PAIRS_MAX),
        ("command", "arguments", len(command.arguments), COPIED_ARGUMENTS_MAX),
        ("command", "placeholders", _count_placeholders(job), COPIED_PLACEHOLDERS_MAX),
    ):
        if instances * count > copied_max:
            raise ValueError(
                f"{field}: this job may have at most {copied_max // instances} {parts}, not"
                f" {count}; move them into a script or a file"
            )


def count_copied_parts(job: JobInfo) -> int:
    """Return the number of variables, labels, arguments and placeholders of one instance."""
    command = job.run.template.command
    pairs = len(command.environment) + len(job.run.parameters) + len(job.run.template.labels)
    return pairs + len(command.arguments) + _count_placeholders(job)


def _count_placeholders(job: JobInfo) -> int:
    if not job.run.is_filled_in:
        return 0
    command = job.run.template.command
    values = (value for _, value in command.environment)
    paths = (job.run.cwd, job.run.options.output, job.run.options.error, *job.run.outputs)
    text = " ".join((command.value, *command.arguments, *values, *paths))
    if not job.run.parameters:
        return text.count("{}")
    return count_placeholders(text, {"", *job.run.parameters})


def _check_ports(job: JobInfo) -> None:
    if job.run.options.uses and network_of(job.run.template) is Network.NONE:
        raise ValueError("uses: cannot be combined with the network `none`")
    if not job.run.ports:
        return
    if network_of(job.run.template) is Network.NONE:
        raise ValueError("ports: cannot be combined with the network `none`")
    container = job.run.template.container
    if job.port_count > job.run.ports and not (container and container.port_mappings):
        raise ValueError("ports: cannot be combined with fixed ports in `resources`")


def _check_paths(job: JobInfo) -> None:
    for field, path in (
        ("cwd", job.run.cwd),
        ("output", job.run.options.output),
        ("error", job.run.options.error),
    ):
        if "\0" in path or len(path.encode()) > PATH_BYTES_MAX:
            raise ValueError(f"{field}: {path[:SHOWN_CHARS]!r} is not a valid path")
    container = job.run.template.container
    for field, path in (("output", job.run.options.output), ("error", job.run.options.error)):
        if not path:
            continue
        if container is not None and container.image is not None:
            raise ValueError(
                f"{field}: cannot be combined with `image`; redirect the output in the command"
            )
        if container is not None and container.terminal is not None:
            raise ValueError(f"{field}: cannot be combined with a terminal")
        first = output_path(job, 0, path)
        is_shared = job.count > 1 and first.startswith("/") and first != "/dev/null"
        if is_shared and first == output_path(job, 1, path):
            raise ValueError(
                f"{field}: the instances would overwrite each other's file; put {{}} into the path,"
                " as in out-{}.txt"
            )


def _check_command(job: JobInfo) -> None:
    command = job.run.template.command
    if job.run.is_filled_in and job.run.items:
        longest = max(job.run.items, key=len)  # No value of a parameter is longer than its item.
        command = substitute_item(command, longest, **dict.fromkeys(job.run.parameters, longest))
    for text in (command.value, *command.arguments):
        if error := validate_argument(text):
            raise ValueError(f"command: {text[:SHOWN_CHARS]!r} {error}")
    for name, value in command.environment:
        if not name or "=" in name:
            raise ValueError(f"env: {name!r} is not a valid variable name")
        if field := RESERVED_VARIABLES.get(name):
            raise ValueError(f"env: {name} is reserved; use the field `{field}` instead")
        if error := validate_argument(f"{name}={value}"):
            raise ValueError(f"env: {name} {error}")
    for number, item in enumerate(job.run.items):
        is_short = 4 * len(item) < ARGUMENT_BYTES_MAX - len(ITEM) and "\0" not in item
        if not is_short and (error := validate_argument(f"{ITEM}={item}")):
            raise ValueError(f"items: number {number} {error}: {item[:SHOWN_CHARS]!r}")
    if error := validate_uris(command.uris):
        raise ValueError(f"uris: {error}")
