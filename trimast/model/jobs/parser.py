"""Converts the fields of a job, as `JobSpec` defines them, to the `JobInfo` that masters store."""

import math
import posixpath
import re
from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo, Uri
from trimast.model.container import ContainerInfo, Network
from trimast.model.gpu_shares import check_gpus
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.arrays import parse_array
from trimast.model.jobs.choices import COUNT_MAX, MEMORY_MIB, OomPolicy, Strategy, Surge
from trimast.model.jobs.containers import build_container
from trimast.model.jobs.cron import Cron, check_cron
from trimast.model.jobs.formats import parse_duration_or_never, parse_moment, parse_signal
from trimast.model.jobs.grid import Grid
from trimast.model.jobs.info import (
    Constraint,
    Dependency,
    JobInfo,
    JobPolicy,
    JobRun,
    Scale,
    SecretUse,
    UpdatePace,
    has_writable_volume,
)
from trimast.model.jobs.names import ANY_END
from trimast.model.jobs.parameter_uses import check_columns, check_spelling, protect_values
from trimast.model.jobs.patterns import normalize_output
from trimast.model.jobs.placeholders import has_placeholder
from trimast.model.jobs.process_options import Environment, ProcessOptions
from trimast.model.jobs.provenance import encode_provenance
from trimast.model.jobs.results import INPUTS_DIRECTORY, NO_STORE, normalize_store
from trimast.model.jobs.routes import Routes, check_route_size, parse_routes
from trimast.model.jobs.sandbox_paths import is_within
from trimast.model.jobs.secrets import validate_secret_name, validate_variable
from trimast.model.jobs.spec import JobSpec
from trimast.model.jobs.spec_parts import (
    MAX_DELAY_MIN,
    CronSpec,
    EnvironmentSpec,
    HealthSpec,
    SecretSpec,
    UriSpec,
)
from trimast.model.jobs.uses import parse_uses
from trimast.model.jobs.validation import check_job
from trimast.model.jobs.variables import validate_inherited
from trimast.model.jobs.volume_syntax import parse_volumes
from trimast.model.jobs.volumes import VolumeClaim
from trimast.model.notifications import Event, check_recipient
from trimast.model.operation import validate_container_path
from trimast.model.ports import as_resources, number_of_ports, variable_of
from trimast.model.resource_syntax import resources_from_text
from trimast.model.resources import Resources
from trimast.model.specs import field_errors, load_spec
from trimast.model.task import Limits, TaskInfo
from trimast.model.units import duration_ms, parse_size_mib

OPTION_FIELDS: Final = tuple(
    name for name in ProcessOptions.__struct_fields__ if name in JobSpec.__struct_fields__
)
"""The fields of a job that go into the `ProcessOptions` of the same name."""
_NOT_WITH_EVERY_AGENT: Final = (
    *("count", "array", "items", "grid", "scale", "gang"),
    *("max_parallel", "max_per_agent", "final_exit_codes"),
)
_NOT_WITH_NODES: Final = {
    **dict.fromkeys(("array", "items", "grid", "calls"), "submit one job for each run"),
    **dict.fromkeys(("count", "gang", "max_per_agent", "max_failed"), "`nodes` implies it"),
    **dict.fromkeys(("image", "service", "health"), "use `count` and `gang` instead"),
    "terminal": "use `trimast task exec --tty` once the job runs",
    "at_most_once": "such a job always starts again if it loses a machine",
}
_OWN_PORT: Final = 1
"""Placeholder for the port that an instance will get."""
_TEMPLATE: Final = TaskId("template")
"""Placeholder for the ids of the job's tasks."""


def job_from_fields(fields: Mapping[str, Any], default_store: str = "") -> JobInfo:
    """Validate the fields of a job, and return the job.

    Args:
        default_store: The cluster's result store, or "".

    Raises:
        ValueError: names the field that is unknown or invalid, and the remedy.
    """
    spec = load_spec(JobSpec, fields)
    if spec.nodes or spec.ntasks:
        spec = _apply_nodes(spec, fields)
    if spec.inherited_env:
        _check_inherited(spec)
    grid = Grid(spec.items or (), spec.grid)
    if spec.items and not grid.values and spec.command in ("{}", ["{}"]):
        spec = replace(spec, command=["/bin/sh", "-c", "{}"])  # The items are commands.
    if grid.values and fields.get("cpus") is None:
        spec = replace(spec, cpus=1)
    with field_errors("volumes"):
        volumes = parse_volumes(spec)
    if spec.every_agent:
        _check_every_agent(spec, volumes.claims)
        spec = replace(spec, max_per_agent=1, update=replace(spec.update, surge=Surge.NEVER))
    if spec.exclusive:
        spec = _apply_exclusive(spec)
    container = build_container(spec, volumes.paths)
    ports = len(_list_host_ports(container)) + spec.ports
    health: HealthCheck | None = None
    health_port: int | None = None
    if spec.health:
        health, health_port = _build_health(spec.health, ports)
    template = _build_template(spec, container, health)
    with field_errors("outputs"):
        outputs = tuple(map(normalize_output, spec.outputs))
    with field_errors("checkpoint"):
        checkpoint = _build_checkpoint(spec, volumes.claims)
    with field_errors("results"):
        store = _choose_store(spec, default_store)
    items, array_limit = _build_items(spec, grid)
    update = _build_update(spec, template, volumes.claims)
    policy = _build_policy(spec, update, array_limit)
    count = _choose_count(spec, items, policy.scale)
    has_copies = count > 1 and not policy.has_nodes
    is_array = bool(items) or has_copies or policy.scale is not None
    if has_copies and is_balanced_by_default(fields):
        policy = replace(policy, strategy=Strategy.BALANCE)
    cwd = spec.cwd or ""
    paths = (cwd, spec.output, spec.error, *outputs)
    # A single command may use `{}` for itself, as `find -exec` does.
    is_filled_in = bool(grid.values) or (is_array and has_placeholder(template.command, *paths))
    if grid.values:
        texts = (template.command.value, *template.command.arguments, *paths)
        check_spelling(texts, grid.values)
        if spec.items:
            check_columns(texts, grid.values)
        _check_collisions(spec, grid)
    if is_filled_in:
        command = protect_values(template.command, grid.values or {"": items})
        template = replace(template, command=command)
    run = JobRun(
        template=template,
        options=_build_options(spec),
        items=items,
        parameters=tuple(grid.values),
        is_filled_in=is_filled_in,
        cwd=cwd,
        ports=spec.ports + _list_host_ports(container).count(0),
        health_port=health_port,
        outputs=outputs,
        store=store,
        is_default_store=bool(store) and store == default_store,
        calls=spec.calls or 0,
        claims=volumes.claims,
        checkpoint=checkpoint,
        secrets=_build_secrets(spec),
        routes=_build_routes(spec, template),
    )
    job = JobInfo(JobName(spec.name or ""), count, run, policy, encode_provenance(spec.provenance))
    check_job(job)
    return job


def _apply_nodes(spec: JobSpec, fields: Mapping[str, Any]) -> JobSpec:
    """Return the gang that `nodes` stands for. It keeps `ntasks` only if it has several nodes."""
    if not spec.nodes:
        raise ValueError("ntasks: needs `nodes`, the number of machines for these tasks")
    tasks = spec.ntasks or spec.nodes
    if tasks < spec.nodes:
        raise ValueError(f"ntasks: must be at least `nodes` ({spec.nodes}), not {tasks}")
    if fields.get("cpus") is None:
        spec = replace(spec, cpus=math.ceil(tasks / spec.nodes))
    if spec.nodes == 1:
        return replace(spec, ntasks=None)
    for name, remedy in _NOT_WITH_NODES.items():
        if fields.get(name):
            raise ValueError(f"nodes: several cannot be combined with `{name}`; {remedy}")
    if spec.network not in (None, Network.HOST):
        raise ValueError("nodes: several need the network `host`; omit `network`")
    return replace(spec, ntasks=tasks, count=spec.nodes, gang=True, max_per_agent=1, max_failed=0)


def _check_inherited(spec: JobSpec) -> None:
    if spec.service or spec.cron or spec.shared or spec.image:
        raise ValueError(
            "inherited_env: is not for services, cron jobs, shared jobs and images; use `env` or"
            " `secrets`"
        )
    if error := validate_inherited(spec.inherited_env):
        raise ValueError(f"inherited_env: {error}")


def _apply_exclusive(spec: JobSpec) -> JobSpec:
    if spec.every_agent:
        raise ValueError("exclusive: cannot be combined with `every_agent`; leave one out")
    if spec.gpus and spec.gpus % 1:
        raise ValueError("exclusive: an instance gets whole GPUs; request `gpus` 1")
    if (spec.max_per_agent or 1) > 1:
        raise ValueError("exclusive: an agent runs one instance; leave out `max_per_agent`")
    return replace(spec, max_per_agent=1)


def _check_every_agent(spec: JobSpec, claims: tuple[VolumeClaim, ...]) -> None:
    if not spec.service:
        raise ValueError("every_agent: needs `service`")
    for field in _NOT_WITH_EVERY_AGENT:
        if getattr(spec, field) or (field == "count" and spec.count == 0):
            raise ValueError(f"every_agent: cannot be combined with `{field}`; leave that out")
    if claims:
        raise ValueError("every_agent: cannot have a named volume; use a directory of the agents")
    if spec.update.surge is Surge.ALWAYS:
        raise ValueError("update.surge: an agent has one instance, so it must be auto or never")


def is_balanced_by_default(fields: Mapping[str, Any]) -> bool:
    """Return whether an array with these fields gets the strategy `balance` without naming it.

    The default of `cpus` says nothing about the load, and `pack` would put ten instances on a core.
    """
    return not any(fields.get(name) for name in ("cpus", "strategy", "service", "gang"))


def _build_options(spec: JobSpec) -> ProcessOptions:
    values = {name: getattr(spec, name) for name in OPTION_FIELDS}
    values["kill_signal"] = parse_signal(spec.kill_signal)
    values["environment"] = _build_environment(spec.environment)
    with field_errors("uses"):
        values["uses"] = parse_uses(spec.uses)
    survives_oom = spec.oom_policy is OomPolicy.CONTINUE
    return ProcessOptions(**values, has_stdin=spec.stdin, survives_oom=survives_oom)


def _build_environment(spec: EnvironmentSpec | None) -> Environment | None:
    if spec is None:
        return None
    return Environment(
        digest=spec.digest,
        python=spec.python,
        import_paths=tuple(spec.import_paths),
        shared_python=spec.shared_python,
        shared_module=spec.shared_module,
    )


def _build_policy(spec: JobSpec, update: UpdatePace, array_limit: int | None) -> JobPolicy:
    with field_errors("constraints"):
        constraints = tuple(map(constraint_from_text, spec.constraints))
    input_from = dict.fromkeys(map(JobName, spec.input_from))
    after = [text for text in spec.after if text.removesuffix(ANY_END) not in input_from]
    scale: Scale | None = None
    if spec.scale is not None:
        scale = Scale(spec.scale.min, spec.scale.max, round(spec.scale.cpu * 1000))
    return JobPolicy(
        is_service=spec.service,
        is_gang=spec.gang,
        is_at_most_once=spec.at_most_once,
        role=spec.role,
        is_shared=spec.shared,
        priority=spec.priority,
        max_parallel=min(spec.max_parallel or COUNT_MAX, array_limit or COUNT_MAX),
        constraints=constraints,
        strategy=spec.strategy,
        max_per_agent=spec.max_per_agent,
        after=(*map(_parse_dependency, after), *map(Dependency, input_from)),
        input_from=tuple(input_from),
        cron=None if spec.cron is None else build_cron(spec.cron),
        retries=spec.retries if isinstance(spec.retries, int) else None,
        final_exit_codes=tuple(sorted(set(spec.final_exit_codes))),
        max_failed=COUNT_MAX if spec.max_failed is None else spec.max_failed,
        lost_after_ms=parse_duration_or_never(spec.lost_after),
        progress_deadline_ms=_parse_progress_deadline(spec.update.progress_deadline),
        max_unavailable=spec.update.max_unavailable,
        update=update,
        scale=scale,
        takes_name=spec.replace,
        is_on_every_agent=spec.every_agent,
        is_exclusive=spec.exclusive,
        begin_ms=0 if spec.begin is None else parse_moment(spec.begin),
        notify=tuple(dict.fromkeys(spec.notify)),
        notify_on=_build_events(spec),
        ntasks=spec.ntasks or 0,
    )


def _build_events(spec: JobSpec) -> tuple[Event, ...]:
    if not spec.notify:
        if spec.notify_on:
            raise ValueError("notify_on: needs a recipient in `notify` (example: ada@example.org)")
        return ()
    with field_errors("notify"):
        for recipient in spec.notify:
            check_recipient(recipient)
    return tuple(sorted(set(spec.notify_on))) or ("end",)


def _build_routes(spec: JobSpec, template: TaskInfo) -> Routes | None:
    if not spec.service:
        return None
    check_route_size(template.labels)
    return parse_routes(spec.name or "", template.labels)


def _build_update(spec: JobSpec, template: TaskInfo, claims: tuple[VolumeClaim, ...]) -> UpdatePace:
    update = spec.update
    if spec.gang and update.surge is Surge.ALWAYS:
        raise ValueError("update.surge: a gang is replaced as a whole, so it must be auto or never")
    has_named_volume = any(claim.path for claim in claims)
    if has_named_volume and update.surge is Surge.ALWAYS:
        raise ValueError("update.surge: a named volume has one writer, so it must be auto or never")
    is_exclusive = spec.gang or has_named_volume or has_writable_volume(template)
    surges = update.surge is Surge.ALWAYS or (update.surge is Surge.AUTO and not is_exclusive)
    if spec.gang and update.max_unavailable is not None:
        raise ValueError("update.max_unavailable: a gang is replaced as a whole, so leave it out")
    if update.max_unavailable == 0 and not surges:
        raise ValueError(
            "update.max_unavailable: must be at least 1 for a service that does not surge, "
            "or no instance could ever be replaced"
        )
    return UpdatePace(update.max_parallel, duration_ms(update.min_healthy_time), surges)


def _parse_progress_deadline(text: str | None) -> int | None:
    if text is None:
        return 0
    deadline_ms = parse_duration_or_never(text)
    if deadline_ms == 0:
        raise ValueError("update.progress_deadline: must be longer than 0s, or `never`")
    return deadline_ms


def _list_host_ports(container: ContainerInfo | None) -> list[int]:
    """Return the host port of each port mapping, with 0 for a port that is to be allocated."""
    if container is None:
        return []
    return [mapping.host_port for mapping in container.port_mappings]


def _choose_count(spec: JobSpec, items: tuple[str, ...], scale: Scale | None) -> int:
    if spec.count is not None:
        return spec.count
    if items:
        return len(items)
    if scale is not None:
        return scale.min
    return 1


def _build_checkpoint(spec: JobSpec, claims: tuple[VolumeClaim, ...]) -> str:
    if spec.checkpoint is None:
        return ""
    if spec.service:
        raise ValueError("cannot be combined with `service`; use a volume (example: data:data)")
    directory = posixpath.normpath(spec.checkpoint)
    if error := validate_container_path(directory):
        raise ValueError(f"{error} (example: ckpt)")
    if "{" in directory:
        raise ValueError("takes no placeholders, since each instance has its own (example: ckpt)")
    occupied = [claim.path for claim in claims]
    if spec.input_from:
        occupied.append(INPUTS_DIRECTORY)
    for path in occupied:
        if is_within(path, directory) or is_within(directory, path):
            raise ValueError(f"overlaps the volume or input at {path!r}; choose another directory")
    return directory


def _choose_store(spec: JobSpec, default_store: str) -> str:
    if spec.results is None:
        if spec.service:
            return ""  # A restart must not wait for an upload.
        return default_store
    if spec.results == NO_STORE:
        return ""
    return normalize_store(spec.results)


def _check_collisions(spec: JobSpec, grid: Grid) -> None:
    """Refuse parameters that would replace another variable, or give two instances one file."""
    given_names = (name for name, value in spec.env.items() if value != f"{{{name}}}")
    variables = {*given_names, *(use.variable for use in _build_secrets(spec))}
    if both := variables.intersection(grid.values):
        raise ValueError(f"grid: {min(both)} is also a variable of `env` or `secrets`; rename one")
    for field, given in (("output", spec.output), ("error", spec.error)):
        path = posixpath.join(spec.cwd or "", given)
        is_shared = given not in ("", "/dev/null") and path.startswith("/")
        has_number = re.search(r"\{\}|%[0-9]?[aj]", path)
        if is_shared and not has_number and not grid.is_unique(path):
            raise ValueError(
                f"{field}: the instances would overwrite each other's file; put {{}} or all"
                " parameters into the path"
            )


def _build_items(spec: JobSpec, grid: Grid) -> tuple[tuple[str, ...], int | None]:
    """Return the items, and the limit of parallel instances that `array` sets."""
    if grid.values:
        if spec.array is not None or spec.count is not None:
            raise ValueError(
                "grid: cannot be combined with `array` or `count`; add a parameter such as run=1-3"
            )
        return grid.encode_items(), None
    if spec.array is None:
        return tuple(map(str, spec.items or ())), None
    if spec.items or spec.count is not None:
        conflicting = "items" if spec.items else "count"
        raise ValueError(f"array: cannot be combined with `{conflicting}`")
    indexes, limit = parse_array(spec.array)
    return tuple(map(str, indexes)), limit


def _build_template(
    spec: JobSpec, container: ContainerInfo | None, health: HealthCheck | None
) -> TaskInfo:
    if spec.command is None and not spec.image:
        raise ValueError("command: is required, and must be a string, or a list of strings")
    if spec.args and spec.command is not None:
        raise ValueError("args: are for the entrypoint of an image; add them to `command` instead")
    is_shell = isinstance(spec.command, str)
    if spec.command is None:
        program = ""
        arguments = tuple(spec.args)
    elif isinstance(spec.command, str):
        program = spec.command
        arguments = ()
    else:
        arguments = tuple(spec.command)
        program = arguments[0] if arguments else ""
    if spec.command is not None and not program:
        raise ValueError("command: the program must not be empty")
    resources, limits = build_resources(spec)
    if static := [port for port in _list_host_ports(container) if port]:
        if number_of_ports(resources):
            raise ValueError("publish: cannot be combined with ports in `resources`")
        resources += as_resources(static)
    return TaskInfo(
        task_id=_TEMPLATE,
        name="",
        agent_id=AgentId(""),
        resources=resources,
        limits=limits,
        command=CommandInfo(
            program,
            shell=is_shell,
            arguments=arguments,
            environment=tuple(spec.env.items()),
            user=spec.user or "",
            uris=tuple(map(_build_uri, spec.uris)),
        ),
        kill_grace_ms=duration_ms(spec.kill_grace),
        labels=tuple(spec.labels.items()),
        container=container,
        health_check=health,
        max_completion_ms=None if spec.time_limit is None else duration_ms(spec.time_limit),
    )


def _to_mib(size: str | float | None) -> float | None:
    if isinstance(size, str):
        return parse_size_mib(size)
    return size


def build_resources(spec: JobSpec) -> tuple[Resources, Limits]:
    """Return the request and the limits of each instance. Raises ValueError."""

    def scalars(amounts: Mapping[str, float]) -> Resources:
        return Resources.of({name: round(amount * 1000) for name, amount in amounts.items()})

    memory = _to_mib(spec.memory)
    limit = _to_mib(spec.memory_limit)
    with field_errors("resources"):
        given = spec.resources
        if not given:
            other = Resources()
        elif isinstance(given, str):
            other = resources_from_text(given)
        else:
            other = scalars(given)
    if spec.gpus and other.amounts.scalar_milli("gpus"):
        raise ValueError("gpus: is also given in `resources`; remove one of them")
    is_requested = memory is not None or bool(other.amounts.scalar_milli("mem"))
    if not is_requested:
        memory = min(MEMORY_MIB, limit or MEMORY_MIB)
    requests: dict[str, float] = {"cpus": spec.cpus}
    if memory:
        requests["mem"] = memory
    if spec.gpus:
        requests["gpus"] = _round_gpus(spec.gpus)
    resources = scalars(requests) + other
    check_gpus(resources.scalar_milli("gpus") / 1000)
    if limit is None:
        if is_requested:
            return resources, ()
        return resources, (("mem", None),)
    request_milli = resources.amounts.scalar_milli("mem")
    limit_milli = round(limit * 1000)
    if limit_milli < request_milli:
        raise ValueError(
            f"memory_limit: must be at least `memory` ({request_milli / 1000:.10g} MiB),"
            f" not {limit:.10g} MiB"
        )
    return resources, (("mem", limit_milli),)


def _round_gpus(gpus: float) -> float:
    """Round a share down to thousandths, so that six of 1/6 fit together. Raises ValueError."""
    check_gpus(gpus)
    # The inner rounding removes the error of binary fractions, which may lie below the decimal.
    return math.floor(round(gpus * 1000, 6)) / 1000


def _build_secrets(spec: JobSpec) -> tuple[SecretUse, ...]:
    with field_errors("secrets"):
        uses = tuple(dict.fromkeys(map(_build_secret, spec.secrets)))
        for names in ([use.variable for use in uses], [use.file for use in uses]):
            if twice := next((name for name in names if name and names.count(name) > 1), None):
                raise ValueError(f"{twice} is given twice; choose another variable or file")
        if both := next((use.variable for use in uses if use.variable in spec.env), None):
            raise ValueError(f"{both} is also in `env`; remove it there")
    return uses


def _build_secret(given: str | SecretSpec) -> SecretUse:
    if isinstance(given, str):
        name, colon, target = given.partition(":")
        kind, equals, value = target.partition("=")
        if "=" in name or (colon and not (equals and kind in ("env", "file"))):
            raise ValueError(
                "each must look like NAME, NAME:env=VARIABLE or NAME:file=FILE; values are set"
                " with: trimast secret set NAME"
            )
        if kind == "env":
            given = SecretSpec(name=name, env=value)
        elif kind == "file":
            given = SecretSpec(name=name, file=value)
        else:
            given = SecretSpec(name=name)
    name = given.name
    file = given.file
    if error := validate_secret_name(name):
        raise ValueError(f"a name {error}")
    if file is not None and validate_secret_name(file):
        raise ValueError(
            f"the file of {name} must be a name without a directory, and is created in"
            f" $TRIMAST_SECRETS (example: {name}:file=tls.key)"
        )
    variable = given.env
    if given.env is None and file is None:
        variable = name
    if variable is not None and (error := validate_variable(variable)):
        raise ValueError(f"{name}: {error} (example: {name}:env=DB_PASSWORD)")
    return SecretUse(name, variable or "", file or "")


def _build_uri(given: str | UriSpec) -> Uri:
    spec = UriSpec(value=given) if isinstance(given, str) else given
    return Uri(spec.value, spec.executable, spec.extract, spec.cache, spec.output_file or "")


def build_cron(given: str | CronSpec) -> Cron:
    """Return the validated schedule of a cron job. Raises ValueError."""
    spec = CronSpec(schedule=given) if isinstance(given, str) else given
    cron = Cron(spec.schedule, spec.time_zone, spec.overlap, duration_ms(spec.max_delay))
    with field_errors("cron"):
        check_cron(cron)
    if cron.max_delay_ms < duration_ms(MAX_DELAY_MIN):
        raise ValueError(f"cron.max_delay: must be at least {MAX_DELAY_MIN}")
    return cron


def _build_health(spec: HealthSpec, ports: int) -> tuple[HealthCheck, int | None]:
    """Return the check, and the index of the instance's port that it probes, if any."""
    if spec.http and spec.command:
        raise ValueError("health: only one kind of check is allowed; remove `http` or `command`")
    port, own_port = _resolve_port(spec, ports)
    if spec.http:
        probe = Probe(ProbeKind.HTTP, port=port, path=spec.http)
    elif spec.command:
        probe = Probe(ProbeKind.COMMAND, command=CommandInfo(spec.command))
    else:
        probe = Probe(ProbeKind.TCP, port=port)
    check = Check(
        probe,
        delay_ms=duration_ms(spec.delay),
        interval_ms=duration_ms(spec.interval),
        timeout_ms=duration_ms(spec.timeout),
    )
    return HealthCheck(check, spec.failures, duration_ms(spec.grace)), own_port


def _resolve_port(spec: HealthSpec, ports: int) -> tuple[int, int | None]:
    if isinstance(spec.port, int):
        return spec.port, None
    if spec.port is None:
        if spec.command:
            return 0, None
        if not ports:
            raise ValueError("health.port: is required, unless the job has `ports` or `publish`")
        return _OWN_PORT, 0
    names = [variable_of(position) for position in range(ports)]
    if spec.port not in names:
        if names:
            known = f"one of {', '.join(names)}"
        else:
            known = "a number, because `ports` is 0"
        raise ValueError(f"health.port: must be {known}, not {spec.port!r}")
    return _OWN_PORT, names.index(spec.port)


def _parse_dependency(text: str) -> Dependency:
    """Parse `JOB` or `JOB.NUMBER`, with an optional `:any`."""
    may_fail = text.endswith(ANY_END)
    target = text.removesuffix(ANY_END)
    if instance := re.fullmatch(r"(.+)\.([0-9]{1,9})", target):
        return Dependency(JobName(instance[1]), may_fail, int(instance[2]))
    return Dependency(JobName(target), may_fail)


def constraint_from_text(text: str) -> Constraint:
    """Parse a constraint such as `rack=r1`. Raises ValueError."""
    name, equals, wanted = text.partition("=")
    if equals:
        is_negated = name.endswith("!")
    else:
        is_negated = name.startswith("!")
    name = name.strip("!").strip()
    first, *others = map(str.strip, (wanted if equals else name).split("|"))
    has_several_attributes = bool(equals) and ("|" in name or "=" in "".join(others))
    if not all((name, first, *others)) or has_several_attributes:
        examples = "rack=r1, rack=r1|r2, os!=old, ssd"
        raise ValueError(f"{text!r} is not a valid constraint (examples: {examples})")
    if not equals:
        return Constraint(first, None, is_negated, tuple(others))
    return Constraint(name, first, is_negated, tuple(others))
