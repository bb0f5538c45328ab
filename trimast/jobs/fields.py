"""The fields of a job as keyword arguments. None selects the default.

Generated from `JobSpec` by `python -m trimast.cli.job.option_generator`. Do not edit.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Literal, Required, SupportsFloat, TypedDict


class HealthFields(TypedDict, total=False):
    """A health check: an HTTP request, a command, or else a TCP connection to the port."""

    http: str | None
    """Path of an HTTP health check. Status codes from 200 to 399 are healthy. Example:
    `"/ready"`."""
    command: str | None
    """Shell command that runs in the task. Exit code 0 is healthy."""
    port: int | str | None
    """Port to check: a number, or the name of one of the instance's ports. Range: 1 to 65535.
    Example: `"PORT1"`. Default: the first port."""
    failures: int | None
    """Consecutive failures before the instance is killed. Range: 1 to 1000. Default: `3`."""
    delay: str | None
    """Time before the first check. Default: `15s`."""
    interval: str | None
    """Time between two checks. Default: `10s`."""
    timeout: str | None
    """Timeout of one check. Default: `20s`."""
    grace: str | None
    """Time that an instance has to pass its first health check. Until then, failures are ignored.
    Default: `5m`."""


class CronFields(TypedDict, total=False):
    """The schedule of a cron job."""

    schedule: Required[str]
    """Run the job periodically, on this schedule in the format of crontab(5). Example: `"30 2 * *
    mon-fri"`. Required."""
    time_zone: str | None
    """Time zone of the schedule. Example: `"Europe/Berlin"`. Default: `UTC`."""
    overlap: Literal["skip", "allow", "replace"] | None
    """What to do if the previous run is still active: `skip` the new run, `allow` both, or
    `replace` the previous one. Default: `skip`."""
    max_delay: str | None
    """Maximum delay of a missed run; at least 1m. Default: `1h`."""


class UpdateFields(TypedDict, total=False):
    """The pace of a rolling update."""

    max_parallel: int | None
    """Maximum number of instances that are updated at a time. Range: 1 to 10000. Default: `1`."""
    min_healthy_time: str | None
    """Time that a new instance must be healthy before the update continues. Default: `10s`."""
    surge: Literal["auto", "always", "never"] | None
    """Start the new instance before stopping the old one, where there is room: `always`, `never`,
    or with `auto` unless the service has a writable volume. Default: `auto`."""
    max_unavailable: int | None
    """Maximum number of instances that may be down after an update, a restart or a drain has
    stopped one. Without it, the limit is `max_parallel`, and a surge waits for room. Range: 0 to
    10000."""
    progress_deadline: str | None
    """Time without a new healthy instance after which an update is rolled back, or `never`. Without
    it, 10 minutes, or more for instances that may take long to start or stop."""


class ScaleFields(TypedDict, total=False):
    """The bounds and the target of a service that scales with its CPU use."""

    min: int | None
    """Minimum number of instances. Range: 1 to 10000. Default: `1`."""
    max: Required[int]
    """Maximum number of instances. Range: 1 to 10000. Example: `20`. Required."""
    cpu: float | None
    """Target for the mean CPU use of the instances, as a fraction of `cpus`. Default: `0.6`."""


class UriFields(TypedDict, total=False):
    """A file or archive to download into the sandbox."""

    value: Required[str]
    """URL (http, https, file, s3, gs, az, trimast) or absolute path. A suffix `#sha256=HEX` is
    verified. Required."""
    executable: bool | None
    """Make the file executable, and do not extract it. Default: `false`."""
    extract: bool | None
    """Extract the file if it is named like an archive. Default: `true`."""
    cache: bool | None
    """Cache the file on the agent for other tasks. Default: `false`."""
    output_file: str | None
    """Path in the sandbox. Default: the last part of the URL."""


class SecretFields(TypedDict, total=False):
    """A secret, and how the tasks get it."""

    name: Required[str]
    """Name of a secret of the job's owner, or else of its role. Required."""
    env: str | None
    """Variable with the value. Default: `name`, unless `file` is given."""
    file: str | None
    """Name of a file with the value, in the directory `$TRIMAST_SECRETS`. Default: no file."""


class EnvironmentFields(TypedDict, total=False):
    """A Python environment that agents build."""

    digest: Required[str]
    """SHA-256 of the entry of `uris` named `.trimast-environment.tar`. Required."""
    python: Required[str]
    """Version of Python, or a range. Example: `">=3.11"`. Required."""
    import_paths: list[str] | tuple[str, ...] | None
    """Directories of the sandbox to add to `PYTHONPATH`. Example: `["src"]`."""
    shared_python: str | None
    """Absolute path of an interpreter. Nothing is built on an agent on which it can import
    `shared_module`."""
    shared_module: str | None
    """Module that tests `shared_python`."""


class ProvenanceFields(TypedDict, total=False):
    """The origin of a job's code and packages, at the time of its submission."""

    commit: str | None
    """Git commit that was checked out."""
    is_dirty: bool | None
    """Whether there were changes or untracked files. Default: unknown."""
    program: str | None
    """Program that has started an engine."""
    python: str | None
    """Version of Python, or a range."""
    file_count: int | None
    """Number of uploaded files. Range: 0 to 9007199254740992. Default: `0`."""
    file_bytes: int | None
    """Their total size in bytes. Range: 0 to 9007199254740992. Default: `0`."""
    files: str | Sequence[str] | None
    """Their sizes by path. A path that ends with `*` sums up several."""
    packages: list[str] | tuple[str, ...] | None
    """Packages, as requirements."""
    is_truncated: bool | None
    """Whether `files` or `packages` was too long to keep. Default: `false`."""
    recipe: str | None
    """How the client has chosen the files, for `job retry --update`."""


class _CommonFields(TypedDict, total=False):
    """The fields that apply to every kind of job."""

    args: list[str] | tuple[str, ...] | None
    """Arguments for the entrypoint of the image, in the place of its default ones."""
    env: Mapping[str, str] | None
    """Environment variables. Example: `{"DEBUG": "1"}`."""
    inherited_env: Mapping[str, str] | None
    """Encrypted defaults of `env`. Clients fill it in."""
    secrets: Sequence[str | SecretFields] | None
    """Secrets from `trimast secret set`. `NAME` becomes a variable of that name,
    `NAME:env=VARIABLE` another variable, and `NAME:file=FILE` a file in the directory
    `$TRIMAST_SECRETS`. Example: `["DB_PASSWORD"]`."""
    cwd: str | None
    """Working directory on the agent. Default: the sandbox; on a local cluster, your current
    directory."""
    output: str | None
    """File on the agent that also receives stdout and stderr, relative to the working directory.
    Example: `"logs/{}.out"`."""
    error: str | None
    """File that receives stderr instead of the file `output`."""
    stdin: bool | None
    """Keep stdin open for a client to write to, as `trimast run` does. Default: `false`."""
    terminal: str | None
    """Run in a terminal of this size, as `trimast run --tty` does. Example: `"80x24"`."""
    user: str | None
    """User that runs the command. Default: chosen by the agent."""
    labels: Mapping[str, str] | None
    """Labels of the tasks."""
    uris: Sequence[str | UriFields] | None
    """Files and archives to download into the sandbox."""
    environment: EnvironmentFields | None
    """Python environment to run in, which clients derive from `requirements`."""
    provenance: ProvenanceFields | None
    """Commit, files and packages that the job remembers. Clients fill it in."""
    image: str | None
    """Container image to run in."""
    volumes: list[str] | tuple[str, ...] | None
    """Named volumes as `NAME:PATH` or `NAME:PATH:SIZE`, which keep their data. For an image, also
    paths of the agent or the sandbox, as `/HOST:PATH` or `./FILE:PATH:ro`. Example:
    `["/srv/redis:/data"]`."""
    publish: Sequence[str | int] | None
    """Fixed ports on which an instance listens: `CONTAINER` is reached at an allocated port of the
    agent, and `HOST:CONTAINER` at a static one. Example: `["6379", "8080:80"]`."""
    network: Literal["host", "none", "bridge"] | None
    """Network of each instance: that of the `host`, its own address on a `bridge`, or `none`.
    Default: `host`, but a batch job has its own loopback; with `publish`, usually `bridge`."""
    uses: list[str] | tuple[str, ...] | None
    """Services to connect to. Each task gets `NAME_HOST` and `NAME_PORT`, which always lead to a
    ready instance. The job starts once they are healthy. Example: `["db"]`."""
    outputs: list[str] | tuple[str, ...] | None
    """Files and directories in the sandbox that are results, besides stdout and stderr. An attempt
    fails if a pattern matches nothing. Without any, all files that it writes are results. Example:
    `["model.pt", "*.csv"]`."""
    checkpoint: str | None
    """A directory in the sandbox that follows each instance to its next attempt, on any agent.
    Example: `"ckpt"`."""
    input_from: list[str] | tuple[str, ...] | None
    """Jobs whose results are downloaded to `inputs/JOB/NUMBER/` in each sandbox. They must be
    yours, and they become dependencies."""
    results: str | None
    """Result store to which agents upload the results: `file:///DIRECTORY` on a shared file system,
    `s3://`, `gs://` or `az://`; or `none`. Example: `"s3://bucket/results"`. Default: the masters'
    setting."""
    memory_limit: float | str | None
    """Memory beyond which an instance is killed, in MiB. Example: `"8G"`. Default: `memory` if that
    is given, otherwise the agent's default."""
    gpus: float | None
    """GPUs of each instance: a whole number, or a share of one GPU, such as 0.25. Default: `0`."""
    resources: str | Mapping[str, float] | None
    """Other resources of each instance. Example: `"disk:1000"`."""
    ports: int | None
    """Number of ports of each instance, passed in `PORT`, `PORT1`, `PORT2` and so on. Range: 0 to
    20. Default: `0`."""
    max_parallel: int | None
    """Maximum number of instances that run at a time. Range: 1 to 1000000. Default: no limit."""
    final_exit_codes: Sequence[int] | None
    """Exit codes after which an instance has failed, and is neither retried nor restarted. Example:
    `[42]`."""
    max_failed: int | None
    """Cancel the job when more instances than this have failed. Range: 0 to 1000000. Default: no
    limit; with `gang`: `0`."""
    time_limit: str | None
    """Time limit of each attempt, such as `1h30m` or `2:00:00`. Default: no limit."""
    kill_grace: str | None
    """Time between `kill_signal` and SIGKILL. Default: `30s`."""
    lost_after: str | None
    """Time after which instances on an unresponsive agent are replaced, or `never`. Default: `28s`;
    with `service`: `13s`; with `checkpoint`: `15m`; with `at_most_once`: `never`."""
    at_most_once: bool | None
    """Never start an instance twice: it fails, whatever stops its process. Default: `false`."""
    health: HealthFields | None
    """Health check of each instance."""
    priority: int | None
    """Jobs with a higher priority are scheduled first within their role. Range: -100 to 100.
    Default: `0`."""
    role: str | None
    """Role whose share of the cluster the job uses. Default: `*`."""
    shared: bool | None
    """Let the members of the role read, control and update the job. It runs as the role's Unix
    user, with the role's secrets and volumes. Default: `false`."""
    constraints: list[str] | tuple[str, ...] | None
    """Constraints on the attributes of agents. All of them must hold. Example: `["rack=r1|r2",
    "os!=old", "ssd"]`."""
    strategy: Literal["pack", "spread", "balance"] | None
    """Placement strategy: `pack` fills one agent after another, `spread` uses as many agents as
    possible, and `balance` prefers the least loaded one. Default: `pack`; for an array without
    `cpus`: `balance`; with `service`: `spread`."""
    max_per_agent: int | None
    """Maximum number of instances on one agent. Range: 1 to 10000. Default: no limit."""
    after: list[str] | tuple[str, ...] | None
    """Dependencies: jobs, or instances such as `JOB.3`, that must succeed before this job starts.
    `JOB:any` may also fail. A service must be healthy instead."""
    update: UpdateFields | None
    """Pace of the rolling updates of a service."""
    scale: ScaleFields | None
    """Scale a service with its CPU use. Example: `{"min": 2, "max": 20, "cpu": 0.6}`."""
    exclusive: bool | None
    """Give each instance all CPUs, memory and GPUs of its agent. Its requests are then the minimum.
    Default: `false`."""
    begin: str | datetime | None
    """Earliest start, in ISO 8601 with a zone. Clients also take a local time such as `18:00` or
    `Fri 18:00`, and the forms of sbatch such as `now+2hours`. Example: `"2030-01-31T18:00Z"`."""
    notify: list[str] | tuple[str, ...] | None
    """Recipients of a message about the job: mail addresses, or `chat:NAME` for a chat that an
    operator has set up. Example: `["ada@example.org"]`."""
    notify_on: Sequence[Literal["start", "end", "fail"]] | None
    """When to `notify`: at the `start`, at any `end`, or only if the job should `fail`. Default:
    `end`."""
    nodes: int | None
    """Number of machines. The command runs on the first; `srun` and `mpiexec` use all. Range: 1 to
    200."""
    ntasks: int | None
    """Number of tasks on all `nodes`. Range: 1 to 1000000. Default: one per node."""
    files: str | Sequence[str] | None
    """Files and directories to upload into each sandbox."""
    exclude: str | Sequence[str] | None
    """Names or paths to leave out of uploaded directories, such as `.git` or `*.pyc`."""
    project: str | None
    """Directory to upload as the root of each sandbox, less what `.gitignore` names; or `none`.
    Default: the project of the current directory."""
    requirements: str | Sequence[str] | None
    """Python packages to install on the agents: a requirement such as `numpy>=2`, a file
    (requirements.txt, pyproject.toml, a lock or a script), `current` or `none`. Default: those of
    the script or the project."""
    extras: str | Sequence[str] | None
    """Extras of the project to install."""
    groups: str | Sequence[str] | None
    """Dependency groups of the project to install besides its default groups, which `none` leaves
    out."""
    python_version: str | None
    """Version of Python for `requirements`. Example: `"3.12"`. Default: that of the script or the
    project."""
    clean: bool | None
    """Send only the variables of `env`, and run in the sandbox on a local cluster too. Default:
    `false`."""


class JobFields(_CommonFields, total=False):
    """The fields that `submit` accepts besides its named parameters."""

    cpus: float | None
    """CPU of each instance, in cores. Default: `0.1`; with parameters: `1`."""
    memory: float | str | None
    """Memory that is reserved for each instance, in MiB. Example: `"2G"`. Default: 128, and more
    while the machine has room."""
    oom_policy: Literal["kill", "continue"] | None
    """If the kernel kills a process for lack of memory: `kill` the whole instance, or `continue`
    with a main process that supervises the others. Default: `kill`."""
    count: int | None
    """Number of instances; 0 to 10000 for a service. If there are several, `{}` in the command,
    `env`, `cwd` and `output` is replaced by the number of each instance. Range: 0 to 1000000.
    Default: the number of items, or 1."""
    array: str | None
    """Run one instance per index, which replaces `{}`. A range may have a step (`0-100:10`), and a
    final `%4` runs at most 4 instances at a time. Example: `"1-30,45"`."""
    items: Iterable[str | SupportsFloat | Mapping[str, object]] | None
    """One value per instance, which replaces `{}`; or one mapping of parameters."""
    grid: Mapping[str, Iterable[str | SupportsFloat] | SupportsFloat] | None
    """Run one instance per combination of parameters, such as `rate=0.1,0.01` and `seed=1-8`. Each
    replaces `{NAME}`, and is a variable. Example: `{"rate": [0.1, 0.01], "seed": "1-8"}`."""
    calls: int | None
    """Number of calls that all instances make together, as in `trimast.jobs.map`. Each instance
    [counts its calls](python-engines.md#counting-calls-in-your-own-programs). Range: 1 to
    1000000000."""
    gang: bool | None
    """Gang scheduling: start and restart all instances (at most 200) as a unit. Default:
    `false`."""
    service: bool | None
    """Run as a service: restart instances whenever they exit. Default: `false`."""
    retries: int | Literal["always"] | None
    """Maximum number of retries of a failed instance, or `always`. Range: 0 to 1000. Default: `0`;
    with `service`: `always`."""
    kill_signal: str | None
    """Signal that asks an instance to stop: SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2.
    Default: `SIGTERM`."""
    cron: str | CronFields | None
    """Schedule of a cron job, as a string or as a mapping. Example: `"@daily"`."""
    replace: bool | None
    """Take `name` from your earlier job, which continues and keeps its results. `NAME~1` is the
    first job that had the name, `NAME~2` the second, and `NAME` always the latest. Default:
    `false`."""
    every_agent: bool | None
    """Run one instance of a service on every agent that meets its requirements. Default:
    `false`."""


class MapFields(_CommonFields, total=False):
    """The fields that `map` accepts besides its named parameters."""

    memory: float | str | None
    """Memory that is reserved for each instance, in MiB. Example: `"2G"`. Default: 128, and more
    while the machine has room."""
    kill_signal: str | None
    """Signal that asks an instance to stop: SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2.
    Default: `SIGTERM`."""


class DaskFields(_CommonFields, total=False):
    """The fields that `TrimastCluster` accepts besides its named parameters."""

    oom_policy: Literal["kill", "continue"] | None
    """If the kernel kills a process for lack of memory: `kill` the whole instance, or `continue`
    with a main process that supervises the others. Default: `kill`."""
    calls: int | None
    """Number of calls that all instances make together, as in `trimast.jobs.map`. Each instance
    [counts its calls](python-engines.md#counting-calls-in-your-own-programs). Range: 1 to
    1000000000."""
    retries: int | Literal["always"] | None
    """Maximum number of retries of a failed instance, or `always`. Range: 0 to 1000. Default: `0`;
    with `service`: `always`."""
    replace: bool | None
    """Take `name` from your earlier job, which continues and keeps its results. `NAME~1` is the
    first job that had the name, `NAME~2` the second, and `NAME` always the latest. Default:
    `false`."""
