"""The options of `trimast submit` and `trimast run`.

Generated from `JobSpec` by `python -m trimast.cli.job.option_generator`. Do not edit.
"""

from typing import Final

from trimast.cli.job.options import JobOption

JOB_OPTIONS: Final = (
    JobOption(
        "--arg",
        "args",
        "Arguments for the entrypoint of the image, in the place of its default ones. Can be "
        "repeated.",
        kind="list",
        metavar="ARGUMENT",
    ),
    JobOption(
        "--name",
        "name",
        "Name of the job. Submitting under the name of a service or cron job updates it.  "
        "[default: the program and a random suffix]",
        metavar="NAME",
    ),
    JobOption(
        "--env",
        "env",
        "Environment variables. Can be repeated.",
        kind="mapping",
        metavar="NAME[=VALUE]",
    ),
    JobOption(
        "--secret",
        "secrets",
        "Secrets from trimast secret set. NAME becomes a variable of that name, "
        "NAME:env=VARIABLE another variable, and NAME:file=FILE a file in the directory "
        "$TRIMAST_SECRETS. Can be repeated.",
        kind="list",
        metavar="NAME",
    ),
    JobOption(
        "--cwd",
        "cwd",
        "Working directory on the agent.  [default: the sandbox; on a local cluster, your "
        "current directory]",
        metavar="DIRECTORY",
    ),
    JobOption(
        "--output",
        "output",
        "File on the agent that also receives stdout and stderr, relative to the working "
        "directory. Example: 'logs/{}.out'.",
        metavar="PATH",
    ),
    JobOption(
        "--error", "error", "File that receives stderr instead of the file output.", metavar="PATH"
    ),
    JobOption(
        "--user",
        "user",
        "User that runs the command.  [default: chosen by the agent]",
        metavar="USER",
    ),
    JobOption(
        "--label",
        "labels",
        "Labels of the tasks. Can be repeated.",
        kind="mapping",
        metavar="NAME=VALUE",
    ),
    JobOption(
        "--uri",
        "uris",
        "Files and archives to download into the sandbox. Can be repeated.",
        kind="list",
        metavar="URL",
    ),
    JobOption("--image", "image", "Container image to run in.", metavar="IMAGE"),
    JobOption(
        "--volume",
        "volumes",
        "Named volumes as NAME:PATH or NAME:PATH:SIZE, which keep their data. For an image, "
        "also paths of the agent or the sandbox, as /HOST:PATH or ./FILE:PATH:ro. Can be "
        "repeated.",
        kind="list",
        metavar="SOURCE:PATH",
    ),
    JobOption(
        "--publish",
        "publish",
        "Fixed ports on which an instance listens: CONTAINER is reached at an allocated port of"
        " the agent, and HOST:CONTAINER at a static one. Can be repeated.",
        kind="list",
        metavar="[HOST:]CONTAINER",
    ),
    JobOption(
        "--network",
        "network",
        "Network of each instance: that of the host, its own address on a bridge, or none.  "
        "[default: host, but a batch job has its own loopback; with publish, usually bridge]",
        kind="choice",
        choices=("host", "none", "bridge"),
    ),
    JobOption(
        "--uses",
        "uses",
        "Services to connect to. Each task gets NAME_HOST and NAME_PORT, which always lead to a"
        " ready instance. The job starts once they are healthy. Can be repeated.",
        kind="list",
        metavar="SERVICE",
    ),
    JobOption(
        "--outputs",
        "outputs",
        "Files and directories in the sandbox that are results, besides stdout and stderr. An "
        "attempt fails if a pattern matches nothing. Without any, all files that it writes are "
        "results. Can be repeated.",
        kind="list",
        metavar="PATTERN",
    ),
    JobOption(
        "--checkpoint",
        "checkpoint",
        "A directory in the sandbox that follows each instance to its next attempt, on any "
        "agent. Example: 'ckpt'.",
        metavar="DIRECTORY",
    ),
    JobOption(
        "--input-from",
        "input_from",
        "Jobs whose results are downloaded to inputs/JOB/NUMBER/ in each sandbox. They must be "
        "yours, and they become dependencies. Can be repeated.",
        kind="list",
        metavar="JOB",
    ),
    JobOption(
        "--results",
        "results",
        "Result store to which agents upload the results: file:///DIRECTORY on a shared file "
        "system, s3://, gs:// or az://; or none. Example: 's3://bucket/results'.  [default: the"
        " masters' setting]",
        metavar="URL",
    ),
    JobOption(
        "--cpus",
        "cpus",
        "CPU of each instance, in cores.  [default: 0.1; with parameters: 1]",
        kind="number",
        bounds=(0.001, 999999999),
    ),
    JobOption(
        "--memory",
        "memory",
        "Memory that is reserved for each instance, in MiB. Example: '2G'.  [default: 128, and "
        "more while the machine has room]",
        kind="integer or string",
        metavar="SIZE",
    ),
    JobOption(
        "--memory-limit",
        "memory_limit",
        "Memory beyond which an instance is killed, in MiB. Example: '8G'.  [default: memory if"
        " that is given, otherwise the agent's default]",
        kind="integer or string",
        metavar="SIZE",
    ),
    JobOption(
        "--oom-policy",
        "oom_policy",
        "If the kernel kills a process for lack of memory: kill the whole instance, or continue"
        " with a main process that supervises the others.  [default: kill]",
        kind="choice",
        choices=("kill", "continue"),
    ),
    JobOption(
        "--gpus",
        "gpus",
        "GPUs of each instance: a whole number, or a share of one GPU, such as 0.25.  [default: 0]",
        kind="number",
        bounds=(0, 1000),
    ),
    JobOption(
        "--resources",
        "resources",
        "Other resources of each instance. Example: 'disk:1000'.",
        metavar="LIST",
    ),
    JobOption(
        "--ports",
        "ports",
        "Number of ports of each instance, passed in PORT, PORT1, PORT2 and so on.  [default: 0]",
        kind="integer",
        bounds=(0, 20),
    ),
    JobOption(
        "--count",
        "count",
        "Number of instances; 0 to 10000 for a service. If there are several, {} in the "
        "command, env, cwd and output is replaced by the number of each instance.  [default: "
        "the number of items, or 1]",
        kind="integer",
        bounds=(0, 1000000),
    ),
    JobOption(
        "--array",
        "array",
        "Run one instance per index, which replaces {}. A range may have a step (0-100:10), and"
        " a final %4 runs at most 4 instances at a time. Example: '1-30,45'.",
        metavar="INDEXES",
    ),
    JobOption(
        "--grid",
        "grid",
        "Run one instance per combination of parameters, such as rate=0.1,0.01 and seed=1-8. "
        "Each replaces {NAME}, and is a variable. Can be repeated.",
        kind="mapping",
        metavar="NAME=VALUES",
    ),
    JobOption(
        "--max-parallel",
        "max_parallel",
        "Maximum number of instances that run at a time.  [default: no limit]",
        kind="integer",
        bounds=(1, 1000000),
    ),
    JobOption(
        "--gang",
        "gang",
        "Gang scheduling: start and restart all instances (at most 200) as a unit.",
        kind="flag",
    ),
    JobOption(
        "--service",
        "service",
        "Run as a service: restart instances whenever they exit.",
        kind="flag",
    ),
    JobOption(
        "--retries",
        "retries",
        "Maximum number of retries of a failed instance, or always.  [default: 0; with service:"
        " always]",
        kind="integer or string",
        metavar="N",
    ),
    JobOption(
        "--final-exit-code",
        "final_exit_codes",
        "Exit codes after which an instance has failed, and is neither retried nor restarted. "
        "Can be repeated.",
        kind="list",
        metavar="N",
    ),
    JobOption(
        "--max-failed",
        "max_failed",
        "Cancel the job when more instances than this have failed.  [default: no limit; with "
        "gang: 0]",
        kind="integer",
        bounds=(0, 1000000),
    ),
    JobOption(
        "--time-limit",
        "time_limit",
        "Time limit of each attempt, such as 1h30m or 2:00:00.  [default: no limit]",
        metavar="DURATION",
    ),
    JobOption(
        "--kill-signal",
        "kill_signal",
        "Signal that asks an instance to stop: SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, "
        "SIGUSR2.  [default: SIGTERM]",
        metavar="SIGNAL",
    ),
    JobOption(
        "--kill-grace",
        "kill_grace",
        "Time between kill_signal and SIGKILL.  [default: 30s]",
        metavar="DURATION",
    ),
    JobOption(
        "--lost-after",
        "lost_after",
        "Time after which instances on an unresponsive agent are replaced, or never.  [default:"
        " 28s; with service: 13s; with checkpoint: 15m; with at_most_once: never]",
        metavar="DURATION",
    ),
    JobOption(
        "--at-most-once",
        "at_most_once",
        "Never start an instance twice: it fails, whatever stops its process.",
        kind="flag",
    ),
    JobOption(
        "--health",
        "http",
        "Path of an HTTP health check. Status codes from 200 to 399 are healthy. Example: "
        "'/ready'.",
        parent="health",
        metavar="PATH",
    ),
    JobOption(
        "--health-grace",
        "grace",
        "Time that an instance has to pass its first health check. Until then, failures are "
        "ignored.  [default: 5m]",
        parent="health",
        metavar="DURATION",
    ),
    JobOption(
        "--priority",
        "priority",
        "Jobs with a higher priority are scheduled first within their role.  [default: 0]",
        kind="integer",
        bounds=(-100, 100),
    ),
    JobOption(
        "--role",
        "role",
        "Role whose share of the cluster the job uses.  [default: *]",
        metavar="ROLE",
    ),
    JobOption(
        "--shared",
        "shared",
        "Let the members of the role read, control and update the job. It runs as the role's "
        "Unix user, with the role's secrets and volumes.",
        kind="flag",
    ),
    JobOption(
        "--constraint",
        "constraints",
        "Constraints on the attributes of agents. All of them must hold. Can be repeated.",
        kind="list",
        metavar="ATTRIBUTE=VALUE",
    ),
    JobOption(
        "--strategy",
        "strategy",
        "Placement strategy: pack fills one agent after another, spread uses as many agents as "
        "possible, and balance prefers the least loaded one.  [default: pack; for an array "
        "without cpus: balance; with service: spread]",
        kind="choice",
        choices=("pack", "spread", "balance"),
    ),
    JobOption(
        "--max-per-agent",
        "max_per_agent",
        "Maximum number of instances on one agent.  [default: no limit]",
        kind="integer",
        bounds=(1, 10000),
    ),
    JobOption(
        "--after",
        "after",
        "Dependencies: jobs, or instances such as JOB.3, that must succeed before this job "
        "starts. JOB:any may also fail. A service must be healthy instead. Can be repeated.",
        kind="list",
        metavar="JOB",
    ),
    JobOption(
        "--cron",
        "schedule",
        "Run the job periodically, on this schedule in the format of crontab(5). Example: '30 2"
        " * * mon-fri'.",
        parent="cron",
        metavar="SCHEDULE",
    ),
    JobOption(
        "--cron-time-zone",
        "time_zone",
        "Time zone of the schedule. Example: 'Europe/Berlin'.  [default: UTC]",
        parent="cron",
        metavar="ZONE",
    ),
    JobOption(
        "--cron-overlap",
        "overlap",
        "What to do if the previous run is still active: skip the new run, allow both, or "
        "replace the previous one.  [default: skip]",
        parent="cron",
        kind="choice",
        choices=("skip", "allow", "replace"),
    ),
    JobOption(
        "--cron-max-delay",
        "max_delay",
        "Maximum delay of a missed run; at least 1m.  [default: 1h]",
        parent="cron",
        metavar="DURATION",
    ),
    JobOption(
        "--update-max-parallel",
        "max_parallel",
        "Maximum number of instances that are updated at a time.  [default: 1]",
        parent="update",
        kind="integer",
        bounds=(1, 10000),
    ),
    JobOption(
        "--update-min-healthy-time",
        "min_healthy_time",
        "Time that a new instance must be healthy before the update continues.  [default: 10s]",
        parent="update",
        metavar="DURATION",
    ),
    JobOption(
        "--update-surge",
        "surge",
        "Start the new instance before stopping the old one, where there is room: always, "
        "never, or with auto unless the service has a writable volume.  [default: auto]",
        parent="update",
        kind="choice",
        choices=("auto", "always", "never"),
    ),
    JobOption(
        "--update-max-unavailable",
        "max_unavailable",
        "Maximum number of instances that may be down after an update, a restart or a drain has"
        " stopped one. Without it, the limit is max_parallel, and a surge waits for room.",
        parent="update",
        kind="integer",
        bounds=(0, 10000),
    ),
    JobOption(
        "--update-progress-deadline",
        "progress_deadline",
        "Time without a new healthy instance after which an update is rolled back, or never. "
        "Without it, 10 minutes, or more for instances that may take long to start or stop.",
        parent="update",
        metavar="DURATION",
    ),
    JobOption(
        "--scale-min",
        "min",
        "Minimum number of instances.  [default: 1]",
        parent="scale",
        kind="integer",
        bounds=(1, 10000),
    ),
    JobOption(
        "--scale-max",
        "max",
        "Maximum number of instances.",
        parent="scale",
        kind="integer",
        bounds=(1, 10000),
    ),
    JobOption(
        "--scale-cpu",
        "cpu",
        "Target for the mean CPU use of the instances, as a fraction of cpus.  [default: 0.6]",
        parent="scale",
        kind="number",
        bounds=(0.05, 0.9),
    ),
    JobOption(
        "--replace",
        "replace",
        "Take name from your earlier job, which continues and keeps its results. NAME~1 is the "
        "first job that had the name, NAME~2 the second, and NAME always the latest.",
        kind="flag",
    ),
    JobOption(
        "--every-agent",
        "every_agent",
        "Run one instance of a service on every agent that meets its requirements.",
        kind="flag",
    ),
    JobOption(
        "--exclusive",
        "exclusive",
        "Give each instance all CPUs, memory and GPUs of its agent. Its requests are then the "
        "minimum.",
        kind="flag",
    ),
    JobOption(
        "--begin",
        "begin",
        "Earliest start, in ISO 8601 with a zone. Clients also take a local time such as 18:00 "
        "or Fri 18:00, and the forms of sbatch such as now+2hours. Example: "
        "'2030-01-31T18:00Z'.",
        metavar="TIME",
    ),
    JobOption(
        "--notify",
        "notify",
        "Recipients of a message about the job: mail addresses, or chat:NAME for a chat that an"
        " operator has set up. Can be repeated.",
        kind="list",
        metavar="RECIPIENT",
    ),
    JobOption(
        "--notify-on",
        "notify_on",
        "When to notify: at the start, at any end, or only if the job should fail. Can be "
        "repeated.",
        kind="list",
        metavar="EVENT",
    ),
    JobOption(
        "--nodes",
        "nodes",
        "Number of machines. The command runs on the first; srun and mpiexec use all.",
        kind="integer",
        bounds=(1, 200),
    ),
    JobOption(
        "--file",
        "files",
        "Files and directories to upload into each sandbox. Can be repeated.",
        kind="list",
        metavar="PATH",
    ),
    JobOption(
        "--exclude",
        "exclude",
        "Names or paths to leave out of uploaded directories, such as .git or *.pyc. Can be "
        "repeated.",
        kind="list",
        metavar="PATTERN",
    ),
    JobOption(
        "--project",
        "project",
        "Directory to upload as the root of each sandbox, less what .gitignore names; or none."
        "  [default: the project of the current directory]",
        metavar="DIRECTORY",
    ),
    JobOption(
        "--requirements",
        "requirements",
        "Python packages to install on the agents: a requirement such as numpy>=2, a file "
        "(requirements.txt, pyproject.toml, a lock or a script), current or none. Can be "
        "repeated.",
        kind="list",
        metavar="SOURCE",
    ),
    JobOption(
        "--extra",
        "extras",
        "Extras of the project to install. Can be repeated.",
        kind="list",
        metavar="NAME",
    ),
    JobOption(
        "--group",
        "groups",
        "Dependency groups of the project to install besides its default groups, which none "
        "leaves out. Can be repeated.",
        kind="list",
        metavar="NAME",
    ),
    JobOption(
        "--python-version",
        "python_version",
        "Version of Python for requirements. Example: '3.12'.  [default: that of the script or "
        "the project]",
        metavar="VERSION",
    ),
    JobOption(
        "--clean",
        "clean",
        "Send only the variables of env, and run in the sandbox on a local cluster too.",
        kind="flag",
    ),
)
