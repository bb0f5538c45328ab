"""The fields of a job, as users write them in Python, TOML, JSON and on the command line.

This is their only definition. Validation, defaults, the JSON schema in the OpenAPI document and the
signature of `trimast.jobs.submit` derive from it at run time. The options of `trimast submit` and
the field lists in docs/reference/jobs.md are generated: run
`python -m trimast.cli.job.option_generator` after a change.
"""

# msgspec copies empty defaults for each instance.
# ruff: noqa: RUF012

from typing import Annotated, Final, Literal

from msgspec import Meta

from trimast.model.command import URIS_MAX
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.jobs.choices import (
    CALLS_MAX,
    COUNT_MAX,
    KILL_GRACE_S,
    KILL_SIGNALS,
    MEMORY_MIB,
    PORTS_MAX,
    VOLUMES_MAX,
    Network,
    OomPolicy,
    Strategy,
)
from trimast.model.jobs.formats import (
    Array,
    Duration,
    DurationOrNever,
    Moment,
    Signal,
    Size,
    TerminalSize,
)
from trimast.model.jobs.items import Parameter
from trimast.model.jobs.names import NAME_CHARS_MAX, NAME_PATTERN
from trimast.model.jobs.provenance import ProvenanceSpec
from trimast.model.jobs.results import OUTPUTS_MAX
from trimast.model.jobs.secrets import USES_MAX
from trimast.model.jobs.spec_parts import (
    CronSpec,
    EnvironmentSpec,
    HealthSpec,
    ScaleSpec,
    SecretSpec,
    ServiceCount,
    UpdateSpec,
    UriSpec,
)
from trimast.model.jobs.uses import SERVICES_MAX
from trimast.model.jobs.validation import AFTER_MAX, GANG_MAX, SERVICE_COUNT_MAX
from trimast.model.notifications import RECIPIENTS_MAX, Event
from trimast.model.specs import Spec, doc
from trimast.model.units import AMOUNT_MAX

ALWAYS: Final = "always"
Count = Annotated[int, Meta(ge=1, le=COUNT_MAX)]
# `check_job` enforces these limits, with errors that give the reason.
Name = Annotated[
    str, Meta(extra_json_schema={"pattern": NAME_PATTERN, "maxLength": NAME_CHARS_MAX})
]
Dependencies = Annotated[list[str], Meta(extra_json_schema={"maxItems": AFTER_MAX})]


class JobSpec(Spec, frozen=True, kw_only=True):
    """A job. A field that is null counts as absent."""

    # What runs

    command: Annotated[
        Annotated[str, Meta(min_length=1)] | Annotated[list[str], Meta(min_length=1)] | None,
        doc(
            "A program and its arguments as a list, or a shell command as a string.",
            option=None,
            unset="required, except with `image`: its entrypoint",
            example=["./simulate", "--steps", "100"],
        ),
    ] = None
    args: Annotated[
        list[str],
        doc(
            "Arguments for the entrypoint of the image, in the place of its default ones.",
            option="arg",
            metavar="ARGUMENT",
        ),
    ] = []
    name: Annotated[
        Name | None,
        doc(
            "Name of the job. Submitting under the name of a service or cron job updates it.",
            metavar="NAME",
            unset="the program and a random suffix",
        ),
    ] = None
    env: Annotated[
        dict[str, str],
        doc("Environment variables.", metavar="NAME[=VALUE]", example={"DEBUG": "1"}),
    ] = {}
    inherited_env: Annotated[
        dict[str, str], doc("Encrypted defaults of `env`. Clients fill it in.", option=None)
    ] = {}
    secrets: Annotated[
        Annotated[list[str | SecretSpec], Meta(max_length=USES_MAX)],
        doc(
            "Secrets from `trimast secret set`. `NAME` becomes a variable of that name,"
            " `NAME:env=VARIABLE` another variable, and `NAME:file=FILE` a file in the directory"
            " `$TRIMAST_SECRETS`.",
            option="secret",
            metavar="NAME",
            example=["DB_PASSWORD"],
        ),
    ] = []
    cwd: Annotated[
        str | None,
        doc(
            "Working directory on the agent.",
            metavar="DIRECTORY",
            unset="the sandbox; on a local cluster, your current directory",
        ),
    ] = None
    output: Annotated[
        str,
        doc(
            "File on the agent that also receives stdout and stderr, relative to the working"
            " directory.",
            metavar="PATH",
            example="logs/{}.out",
        ),
    ] = ""
    error: Annotated[
        str, doc("File that receives stderr instead of the file `output`.", metavar="PATH")
    ] = ""
    stdin: Annotated[
        bool, doc("Keep stdin open for a client to write to, as `trimast run` does.", option=None)
    ] = False
    terminal: Annotated[
        TerminalSize | None,
        doc(
            "Run in a terminal of this size, as `trimast run --tty` does.",
            option=None,
            example="80x24",
        ),
    ] = None
    user: Annotated[
        str | None, doc("User that runs the command.", metavar="USER", unset="chosen by the agent")
    ] = None
    labels: Annotated[
        dict[str, str], doc("Labels of the tasks.", option="label", metavar="NAME=VALUE")
    ] = {}
    uris: Annotated[
        Annotated[list[str | UriSpec], Meta(extra_json_schema={"maxItems": URIS_MAX})],
        doc("Files and archives to download into the sandbox.", option="uri", metavar="URL"),
    ] = []
    environment: Annotated[
        EnvironmentSpec | None,
        doc("Python environment to run in, which clients derive from `requirements`.", option=None),
    ] = None
    provenance: Annotated[
        ProvenanceSpec | None,
        doc("Commit, files and packages that the job remembers. Clients fill it in.", option=None),
    ] = None
    image: Annotated[str, doc("Container image to run in.", metavar="IMAGE")] = ""
    volumes: Annotated[
        Annotated[list[str], Meta(max_length=VOLUMES_MAX)],
        doc(
            "Named volumes as `NAME:PATH` or `NAME:PATH:SIZE`, which keep their data. For an image,"
            " also paths of the agent or the sandbox, as `/HOST:PATH` or `./FILE:PATH:ro`.",
            option="volume",
            metavar="SOURCE:PATH",
            example=["/srv/redis:/data"],
        ),
    ] = []
    publish: Annotated[
        Annotated[list[str | int], Meta(max_length=PORTS_MAX)],
        doc(
            "Fixed ports on which an instance listens: `CONTAINER` is reached at an allocated port"
            " of the agent, and `HOST:CONTAINER` at a static one.",
            metavar="[HOST:]CONTAINER",
            example=["6379", "8080:80"],
        ),
    ] = []
    network: Annotated[
        Network | None,
        doc(
            "Network of each instance: that of the `host`, its own address on a `bridge`, or"
            " `none`.",
            unset="`host`, but a batch job has its own loopback; with `publish`, usually `bridge`",
        ),
    ] = None
    uses: Annotated[
        Annotated[list[str], Meta(max_length=SERVICES_MAX)],
        doc(
            "Services to connect to. Each task gets `NAME_HOST` and `NAME_PORT`, which always lead"
            " to a ready instance. The job starts once they are healthy.",
            metavar="SERVICE",
            example=["db"],
        ),
    ] = []

    # Results

    outputs: Annotated[
        Annotated[list[str], Meta(max_length=OUTPUTS_MAX)],
        doc(
            "Files and directories in the sandbox that are results, besides stdout and stderr. An"
            " attempt fails if a pattern matches nothing. Without any, all files that it writes"
            " are results.",
            metavar="PATTERN",
            example=["model.pt", "*.csv"],
        ),
    ] = []
    checkpoint: Annotated[
        str | None,
        doc(
            "A directory in the sandbox that follows each instance to its next attempt, on any"
            " agent.",
            metavar="DIRECTORY",
            example="ckpt",
        ),
    ] = None
    input_from: Annotated[
        Dependencies,
        doc(
            "Jobs whose results are downloaded to `inputs/JOB/NUMBER/` in each sandbox. They must"
            " be yours, and they become dependencies.",
            metavar="JOB",
        ),
    ] = []
    results: Annotated[
        str | None,
        doc(
            "Result store to which agents upload the results: `file:///DIRECTORY` on a shared file"
            " system, `s3://`, `gs://` or `az://`; or `none`.",
            metavar="URL",
            unset="the masters' setting",
            example="s3://bucket/results",
        ),
    ] = None

    # Resources

    cpus: Annotated[
        Annotated[float, Meta(ge=0.001, le=AMOUNT_MAX)],
        doc("CPU of each instance.", unit="cores", unset="`0.1`; with parameters: `1`"),
    ] = 0.1
    memory: Annotated[
        Annotated[float, Meta(ge=1, le=AMOUNT_MAX)] | Size | None,
        doc(
            "Memory that is reserved for each instance.",
            unit="MiB",
            metavar="SIZE",
            example="2G",
            unset=f"{MEMORY_MIB}, and more while the machine has room",
        ),
    ] = None
    memory_limit: Annotated[
        Annotated[float, Meta(ge=1, le=AMOUNT_MAX)] | Size | None,
        doc(
            "Memory beyond which an instance is killed.",
            unit="MiB",
            metavar="SIZE",
            example="8G",
            unset="`memory` if that is given, otherwise the agent's default",
        ),
    ] = None
    oom_policy: Annotated[
        OomPolicy,
        doc(
            "If the kernel kills a process for lack of memory: `kill` the whole instance, or"
            " `continue` with a main process that supervises the others."
        ),
    ] = OomPolicy.KILL
    gpus: Annotated[
        Annotated[float, Meta(ge=0, le=1_000)],
        doc("GPUs of each instance: a whole number, or a share of one GPU, such as 0.25."),
    ] = 0
    resources: Annotated[
        str | dict[str, Annotated[float, Meta(ge=0, le=AMOUNT_MAX)]],
        doc("Other resources of each instance.", metavar="LIST", example="disk:1000"),
    ] = ""
    ports: Annotated[
        Annotated[int, Meta(ge=0, le=PORTS_MAX)],
        doc("Number of ports of each instance, passed in `PORT`, `PORT1`, `PORT2` and so on."),
    ] = 0

    # Instances

    count: Annotated[
        Annotated[int, Meta(ge=0, le=COUNT_MAX)] | None,
        doc(
            f"Number of instances; 0 to {SERVICE_COUNT_MAX} for a service. If there are"
            " several, `{}` in the command, `env`, `cwd` and `output` is replaced by the number of"
            " each instance.",
            unset="the number of items, or 1",
        ),
    ] = None
    array: Annotated[
        Array | None,
        doc(
            "Run one instance per index, which replaces `{}`. A range may have a step (`0-100:10`),"
            " and a final `%4` runs at most 4 instances at a time.",
            metavar="INDEXES",
            example="1-30,45",
        ),
    ] = None
    items: Annotated[
        Annotated[list[str | int | float | dict[str, Parameter]], Meta(min_length=1)] | None,
        doc(
            "One value per instance, which replaces `{}`; or one mapping of parameters.",
            option=None,
        ),
    ] = None
    grid: Annotated[
        dict[str, Parameter | list[Parameter]],
        doc(
            "Run one instance per combination of parameters, such as `rate=0.1,0.01` and"
            " `seed=1-8`. Each replaces `{NAME}`, and is a variable.",
            metavar="NAME=VALUES",
            example={"rate": [0.1, 0.01], "seed": "1-8"},
        ),
    ] = {}
    calls: Annotated[
        Annotated[int, Meta(ge=1, le=CALLS_MAX)] | None,
        doc(
            "Number of calls that all instances make together, as in `trimast.jobs.map`. Each"
            " instance"
            " [counts its calls](python-engines.md#counting-calls-in-your-own-programs).",
            option=None,
        ),
    ] = None
    max_parallel: Annotated[
        Count | None, doc("Maximum number of instances that run at a time.", unset="no limit")
    ] = None
    gang: Annotated[
        bool,
        doc(f"Gang scheduling: start and restart all instances (at most {GANG_MAX}) as a unit."),
    ] = False
    service: Annotated[bool, doc("Run as a service: restart instances whenever they exit.")] = False

    # Failures

    retries: Annotated[
        Annotated[int, Meta(ge=0, le=1_000)] | Literal["always"],
        doc(
            "Maximum number of retries of a failed instance, or `always`.",
            metavar="N",
            default_with={"service": ALWAYS},
        ),
    ] = 0
    final_exit_codes: Annotated[
        Annotated[list[Annotated[int, Meta(ge=1, le=255)]], Meta(max_length=255)],
        doc(
            "Exit codes after which an instance has failed, and is neither retried nor restarted.",
            option="final_exit_code",
            metavar="N",
            example=[42],
        ),
    ] = []
    max_failed: Annotated[
        Annotated[int, Meta(ge=0, le=COUNT_MAX)] | None,
        doc(
            "Cancel the job when more instances than this have failed.",
            unset="no limit",
            default_with={"gang": 0},
        ),
    ] = None
    time_limit: Annotated[
        Duration | None,
        doc("Time limit of each attempt, such as `1h30m` or `2:00:00`.", unset="no limit"),
    ] = None
    kill_signal: Annotated[
        Signal,
        doc(f"Signal that asks an instance to stop: {', '.join(KILL_SIGNALS)}.", metavar="SIGNAL"),
    ] = "SIGTERM"
    kill_grace: Annotated[Duration, doc("Time between `kill_signal` and SIGKILL.")] = (
        f"{KILL_GRACE_S}s"
    )
    lost_after: Annotated[
        DurationOrNever,
        doc(
            "Time after which instances on an unresponsive agent are replaced, or `never`.",
            default_with={"service": "13s", "checkpoint": "15m", "at_most_once": "never"},
        ),
    ] = "28s"
    at_most_once: Annotated[
        bool, doc("Never start an instance twice: it fails, whatever stops its process.")
    ] = False
    health: Annotated[HealthSpec | None, doc("Health check of each instance.")] = None

    # Scheduling

    priority: Annotated[
        Annotated[int, Meta(ge=-100, le=100)],
        doc("Jobs with a higher priority are scheduled first within their role."),
    ] = 0
    role: Annotated[str, doc("Role whose share of the cluster the job uses.", metavar="ROLE")] = (
        DEFAULT_ROLE
    )
    shared: Annotated[
        bool,
        doc(
            "Let the members of the role read, control and update the job. It runs as the role's"
            " Unix user, with the role's secrets and volumes."
        ),
    ] = False
    constraints: Annotated[
        list[str],
        doc(
            "Constraints on the attributes of agents. All of them must hold.",
            option="constraint",
            metavar="ATTRIBUTE=VALUE",
            example=["rack=r1|r2", "os!=old", "ssd"],
        ),
    ] = []
    strategy: Annotated[
        Strategy,
        doc(
            "Placement strategy: `pack` fills one agent after another, `spread` uses as many agents"
            " as possible, and `balance` prefers the least loaded one.",
            unset="`pack`; for an array without `cpus`: `balance`",
            default_with={"service": Strategy.SPREAD},
        ),
    ] = Strategy.PACK
    max_per_agent: Annotated[
        ServiceCount | None, doc("Maximum number of instances on one agent.", unset="no limit")
    ] = None
    after: Annotated[
        Dependencies,
        doc(
            "Dependencies: jobs, or instances such as `JOB.3`, that must succeed before this job"
            " starts. `JOB:any` may also fail. A service must be healthy instead.",
            metavar="JOB",
        ),
    ] = []
    cron: Annotated[
        str | CronSpec | None,
        doc("Schedule of a cron job, as a string or as a mapping.", example="@daily"),
    ] = None
    update: Annotated[UpdateSpec, doc("Pace of the rolling updates of a service.")] = UpdateSpec()
    scale: Annotated[
        ScaleSpec | None,
        doc("Scale a service with its CPU use.", example={"min": 2, "max": 20, "cpu": 0.6}),
    ] = None
    replace: Annotated[
        bool,
        doc(
            "Take `name` from your earlier job, which continues and keeps its results. `NAME~1` is"
            " the first job that had the name, `NAME~2` the second, and `NAME` always the latest."
        ),
    ] = False
    every_agent: Annotated[
        bool, doc("Run one instance of a service on every agent that meets its requirements.")
    ] = False
    exclusive: Annotated[
        bool,
        doc(
            "Give each instance all CPUs, memory and GPUs of its agent. Its requests are then the"
            " minimum."
        ),
    ] = False
    begin: Annotated[
        Moment | None,
        doc(
            "Earliest start, in ISO 8601 with a zone. Clients also take a local time such as"
            " `18:00` or `Fri 18:00`, and the forms of sbatch such as `now+2hours`.",
            metavar="TIME",
            example="2030-01-31T18:00Z",
        ),
    ] = None
    notify: Annotated[
        Annotated[list[str], Meta(max_length=RECIPIENTS_MAX)],
        doc(
            "Recipients of a message about the job: mail addresses, or `chat:NAME` for a chat that"
            " an operator has set up.",
            metavar="RECIPIENT",
            example=["ada@example.org"],
        ),
    ] = []
    notify_on: Annotated[
        list[Event],
        doc(
            "When to `notify`: at the `start`, at any `end`, or only if the job should `fail`.",
            metavar="EVENT",
            unset="`end`",
        ),
    ] = []
    nodes: Annotated[
        Annotated[int, Meta(ge=1, le=GANG_MAX)] | None,
        doc("Number of machines. The command runs on the first; `srun` and `mpiexec` use all."),
    ] = None
    ntasks: Annotated[
        Count | None, doc("Number of tasks on all `nodes`.", unset="one per node", option=None)
    ] = None


class ClientJobSpec(JobSpec, frozen=True, kw_only=True):
    """A job with the fields that the command line and the SDK handle before they send it."""

    files: Annotated[
        list[str],
        doc("Files and directories to upload into each sandbox.", option="file", metavar="PATH"),
    ] = []
    exclude: Annotated[
        list[str],
        doc(
            "Names or paths to leave out of uploaded directories, such as `.git` or `*.pyc`.",
            metavar="PATTERN",
        ),
    ] = []
    project: Annotated[
        str | None,
        doc(
            "Directory to upload as the root of each sandbox, less what `.gitignore` names; or"
            " `none`.",
            metavar="DIRECTORY",
            unset="the project of the current directory",
        ),
    ] = None
    requirements: Annotated[
        list[str],
        doc(
            "Python packages to install on the agents: a requirement such as `numpy>=2`, a file"
            " (requirements.txt, pyproject.toml, a lock or a script), `current` or `none`.",
            metavar="SOURCE",
            unset="those of the script or the project",
        ),
    ] = []
    extras: Annotated[
        list[str], doc("Extras of the project to install.", option="extra", metavar="NAME")
    ] = []
    groups: Annotated[
        list[str],
        doc(
            "Dependency groups of the project to install besides its default groups, which `none`"
            " leaves out.",
            option="group",
            metavar="NAME",
        ),
    ] = []
    python_version: Annotated[
        str | None,
        doc(
            "Version of Python for `requirements`.",
            metavar="VERSION",
            unset="that of the script or the project",
            example="3.12",
        ),
    ] = None
    clean: Annotated[
        bool,
        doc("Send only the variables of `env`, and run in the sandbox on a local cluster too."),
    ] = False
