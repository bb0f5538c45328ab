"""The options with which an agent runs an instance of a job."""

from typing import Annotated, Final

from trimast.model.jobs.additions import Since
from trimast.model.jobs.uses import ServiceUse
from trimast.model.releases import FeatureGate
from trimast.model.value import Value


class VolumeMount(Value):
    """A named volume of an instance.

    Attributes:
        path: Absolute in an image, or relative to the sandbox.
        volume_id: Its persistence id, or "" if the volume has been deleted.
    """

    path: str
    volume_id: str = ""


class Environment(Value):
    """A Python environment that agents build from the job's `ENVIRONMENT_ARCHIVE`.

    Attributes:
        digest: The SHA-256 of the archive, which identifies the environment.
        python: The version to request from uv, such as "3.11" or ">=3.10".
        import_paths: Directories for PYTHONPATH, relative to the sandbox.
        shared_python: An absolute path, or "". An agent on which this interpreter can import
            `shared_module` builds nothing.
    """

    digest: str
    python: str
    import_paths: tuple[str, ...] = ()
    shared_python: str = ""
    shared_module: str = ""


class ProcessOptions(Value):
    """The settings of an instance that a `TaskInfo` has no field for.

    The job stores them, `options_of` completes them, and they reach the agent's runtime as one
    value. The defaults apply to the tasks of frameworks. See "A job field" in
    docs/development/checklists.md.

    Attributes:
        has_stdin: Keep stdin open, so that a client can write to it.
        output, error: Files that receive a copy of the output, absolute or relative to the
            sandbox; "" for none. Without `error`, both streams go to `output`.
        workdir: The directory in which a container starts; "" for that of its image, and None for
            the sandbox.
        kill_signal: The name of the signal that asks the task to stop.
        survives_oom: The task continues if one of its processes is killed for lack of memory.
        is_service: The agent reports the task's CPU use.
        counts_calls: The agent reports how many calls the task has made.
        secret_variables: The variables that health checks take from the task, since its record
            lacks their values: secrets, and the addresses of `uses`.
        peers: For a gang, the addresses of all instances, from which the agent writes `hostfile`.
        mounts: The named volumes.
        local_image_id: The image to run if the machine has it, whatever the tag stands for now.
        environment: The Python environment to run in.
        awaits_gang: The process starts only when the leader says that its whole gang is ready.
        node_tasks: See `JobPolicy.ntasks`.
        node_agents: For a job with `nodes`, `KEY@HOST:PORT` of the agent of each instance. KEY is
            as in `AgentRow.key`, and is empty without certificates.
        uses: The services to which the agent forwards the task's connections.
    """

    has_stdin: bool = False
    output: str = ""
    error: str = ""
    workdir: str | None = None
    kill_signal: str = "SIGTERM"
    survives_oom: bool = False
    is_service: bool = False
    counts_calls: bool = False
    secret_variables: tuple[str, ...] = ()
    peers: tuple[str, ...] = ()
    mounts: tuple[VolumeMount, ...] = ()
    local_image_id: str = ""
    environment: Annotated[Environment | None, Since(FeatureGate.JOB_ENVIRONMENTS)] = None
    awaits_gang: Annotated[bool, Since(FeatureGate.GANGS_START_TOGETHER)] = False
    node_tasks: Annotated[int, Since(FeatureGate.NODES)] = 0
    node_agents: Annotated[tuple[str, ...], Since(FeatureGate.NODES)] = ()
    uses: Annotated[tuple[ServiceUse, ...], Since(FeatureGate.USED_SERVICES)] = ()

    @property
    def merges_stderr(self) -> bool:
        """Whether stdout and stderr go to the same file."""
        return bool(self.output) and self.error in ("", self.output)


DEFAULT_OPTIONS: Final = ProcessOptions()

RESERVED_VARIABLES: Final = {
    "TRIMAST_CALLS": "calls",
    "TRIMAST_ERROR": "error",
    "TRIMAST_KILL_SIGNAL": "kill_signal",
    "TRIMAST_OUTPUT": "output",
    "TRIMAST_SECRET_VARIABLES": "secrets",
    "TRIMAST_SERVICE": "service",
    "TRIMAST_STDIN": "stdin",
    "TRIMAST_SURVIVES_OOM": "oom_policy",
    "TRIMAST_WORKDIR": "cwd",
}
"""The names that `env` refuses, with the field to use instead.

A job that sets one of these variables most likely means the field.
"""
