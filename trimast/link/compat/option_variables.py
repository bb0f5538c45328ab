"""Translates `ProcessOptions` to the environment variables of release 1.0, and back.

Version 1 of the link sends the task of a job like that of a framework, as a `TaskInfo` of Mesos,
with its options among its variables.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from trimast.model.agent_link import RunTask
from trimast.model.container import ContainerInfo
from trimast.model.ids import JOBS
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE, KILL_SIGNALS
from trimast.model.jobs.info import PEERS
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, ProcessOptions


def downgrade_order(order: RunTask) -> RunTask:
    """Return an order as an agent of release 1.0 expects it.

    Raises:
        ValueError: That release would ignore one of the options.
    """
    if order.framework_id != JOBS:
        return order
    order = _drop_optional_environment(order)
    # The peers are in a documented variable, which the task has already. That release runs
    # a local image by its tag.
    options = replace(order.options, peers=(), local_image_id="")
    variables = _variables_from_options(options)
    if options_from_variables(variables) != options or order.checkpoint is not None:
        raise ValueError("the job uses a field that release 1.0 lacks; upgrade the agent")
    if any(wanted.sources for wanted in order.inputs):
        raise ValueError("release 1.0 takes input only from a result store; upgrade the agent")
    inputs = tuple(replace(wanted, is_pending=False) for wanted in order.inputs)
    command = order.task.command
    command = replace(command, environment=(*command.environment, *variables.items()))
    task = replace(order.task, command=command, container=_downgrade_pull(order.task.container))
    return replace(order, task=task, inputs=inputs, options=DEFAULT_OPTIONS)


def _drop_optional_environment(order: RunTask) -> RunTask:
    """Let a task that can use a shared interpreter do so, as it did in release 1.0."""
    environment = order.options.environment
    if environment is None or not environment.shared_python:
        return order
    command = order.task.command
    uris = tuple(uri for uri in command.uris if uri.path != ENVIRONMENT_ARCHIVE)
    task = replace(order.task, command=replace(command, uris=uris))
    return replace(order, task=task, options=replace(order.options, environment=None))


def _downgrade_pull(container: ContainerInfo | None) -> ContainerInfo | None:
    """Drop the order to look up a digest, for which release 1.0 would refuse its local images."""
    if container is None or container.image is None:
        return container
    return replace(container, image=replace(container.image, always_pull=False))


def upgrade_order(order: RunTask) -> RunTask:
    """Return an order with the options that a master of release 1.0 has put into its variables."""
    if order.framework_id != JOBS:
        return order
    variables = dict(order.task.command.environment)
    return replace(order, options=options_from_variables(variables))


def options_from_variables(variables: Mapping[str, str]) -> ProcessOptions:
    """Return the options that release 1.0 reads from the environment of a task."""
    kill_signal = variables.get("TRIMAST_KILL_SIGNAL", "")
    if kill_signal not in KILL_SIGNALS:
        kill_signal = DEFAULT_OPTIONS.kill_signal
    return ProcessOptions(
        has_stdin=bool(variables.get("TRIMAST_STDIN")),
        output=variables.get("TRIMAST_OUTPUT", ""),
        error=variables.get("TRIMAST_ERROR", ""),
        workdir=variables.get("TRIMAST_WORKDIR"),
        kill_signal=kill_signal,
        survives_oom=bool(variables.get("TRIMAST_SURVIVES_OOM")),
        is_service="TRIMAST_SERVICE" in variables,
        counts_calls="TRIMAST_CALLS" in variables,
        secret_variables=_split(variables.get("TRIMAST_SECRET_VARIABLES")),
        peers=_split(variables.get(PEERS)),
    )


def _variables_from_options(options: ProcessOptions) -> dict[str, str]:
    variables: dict[str, str] = {}
    if options.workdir is not None:
        variables["TRIMAST_WORKDIR"] = options.workdir
    if options.has_stdin:
        variables["TRIMAST_STDIN"] = "1"
    if options.kill_signal != DEFAULT_OPTIONS.kill_signal:
        variables["TRIMAST_KILL_SIGNAL"] = options.kill_signal
    if options.survives_oom:
        variables["TRIMAST_SURVIVES_OOM"] = "1"
    if options.is_service:
        variables["TRIMAST_SERVICE"] = "1"
    if options.secret_variables:
        variables["TRIMAST_SECRET_VARIABLES"] = ",".join(options.secret_variables)
    if options.counts_calls:
        variables["TRIMAST_CALLS"] = "1"
    if options.output:
        variables["TRIMAST_OUTPUT"] = options.output
    if options.error:
        variables["TRIMAST_ERROR"] = options.error
    return variables


def _split(text: str | None) -> tuple[str, ...]:
    if not text:
        return ()
    return tuple(text.split(","))
