"""The commands of `trimast` and of its groups, as `--help` lists them.

Each entry names a command below `trimast.cli`, which is imported only when it runs.
"""

from typing import Final

from trimast.cli.lazy_group import CommandSpecs, LazyGroup

TOP_LEVEL: Final = {
    "Work": {
        "run": ("job.submit:run", "Run a command on the cluster, and show its output."),
        "submit": ("job.submit:submit", "Submit a job, job array, service or cron job."),
        "jobs": ("job.listing:jobs", "List jobs."),
        "logs": ("job.logs:logs", "Print or follow the output of a job."),
        "cancel": ("job.commands:cancel", "Cancel a job, or one of its instances."),
    },
    "Inspect the cluster": {
        "status": ("cluster.status:status", "Show whether the cluster is healthy."),
        "agents": ("cluster.agents:agents", "List the machines that run tasks."),
        "masters": ("cluster.masters:masters", "List the masters and their leader."),
        "tasks": ("task.listing:tasks", "List the tasks of all jobs and frameworks."),
    },
    "Set up a cluster": {
        "demo": ("local.demo:demo", "Kill the leader and an agent, and verify a job's results."),
        "up": ("local.commands:up", "Start a local cluster on this machine."),
        "down": ("local.commands:down", "Stop the local cluster and its tasks."),
        "init": ("machines.init:init", "Create a cluster for several machines."),
        "join": ("machines.join:join", "Add this machine to a cluster."),
        "login": ("machines.login:login", "Log in to a cluster."),
    },
    "Test the failover": {
        "kill-leader": ("drill.commands:kill_leader", "Kill the leading master (kill -9)."),
        "drill": ("drill.commands:drill", "Make the leader fail, and verify the failover."),
    },
    "Groups of commands": {
        "job": ("job.commands:job", "Show, wait for, explain, hold or retry a job."),
        "task": ("task.commands:task", "Run commands in a task, copy its files, or kill it."),
        "agent": ("servers:agent", "Drain, remove or run an agent."),
        "master": ("servers:master", "Add, replace or run a master."),
        "role": ("cluster.roles:role", "Set the quotas and weights of teams."),
        "volume": ("job.volumes:volume", "List or delete the volumes of jobs."),
        "secret": ("auth.secrets:secret", "Set, list or delete the secrets of jobs."),
        "pool": ("cluster.pools:pool", "Add and release machines on demand."),
        "cluster": ("command_table:cluster", "Policy, events, web UI, monitoring and backups."),
        "auth": ("command_table:auth", "Tokens, users, permissions and the audit log."),
    },
}

_CLUSTER: Final = {
    "Observe": {
        "events": ("cluster.events:events", "Stream cluster events."),
        "usage": ("cluster.usage:usage", "Show resource usage by role, user or job."),
        "web": ("proxy:open_web", "Open the web UI."),
        "prometheus": ("cluster.prometheus:prometheus", "Print a Prometheus configuration."),
        "health": ("cluster.health:health", "Check whether a master or an agent is ready."),
        "debug": ("cluster.debug:debug", "Write a support bundle with logs and metrics."),
    },
    "Configure": {
        "config": ("cluster.config:config", "List or change the policy of the cluster."),
    },
    "Processes": {
        "start": ("machines.control:start", "Start the master or agent of this machine."),
        "stop": ("machines.control:stop", "Stop the master or agent of this machine."),
        "transfer-leader": ("cluster.transfer_leader:transfer_leader", "Move the leadership."),
        "revive": ("local.commands:revive_dead", "Restart the stopped processes of `trimast up`."),
        "start-master": ("local.commands:start_master", "Restart one master of `trimast up`."),
    },
    "Backup and recovery": {
        "backup": ("cluster.backup:backup", "Back up the cluster, or check a backup."),
        "restore": ("servers:restore", "Restore a cluster that has no certificates."),
        "hold": ("cluster.hold:hold", "List and release the work held after a restore."),
        "recover": ("servers:recover", "Recover from one master after losing quorum."),
        "inspect": ("servers:inspect", "Show the contents of a data directory or a backup."),
    },
    "Mesos frameworks": {
        "frameworks": ("cluster.frameworks:frameworks", "List frameworks."),
        "framework": ("cluster.frameworks:framework", "Explain or tear down a framework."),
        "offers": ("cluster.frameworks:offers", "List outstanding resource offers."),
        "proxy": ("proxy:proxy", "Run a local proxy for tools without certificates."),
    },
}
_AUTH: Final = {
    "Commands": {
        "token": ("auth.tokens:token", "Create join tokens for machines and users."),
        "sso": ("auth.sso:sso", "Set up single sign-on with OpenID Connect."),
        "template": ("auth.templates:template", "Write templates for masters and agents."),
        "access": ("auth.permissions:access", "List machines, users and permissions."),
        "logins": ("auth.logins:logins", "List logins and browser sessions."),
        "logout": ("auth.logins:logout", "End your login, or another one."),
        "grant": ("auth.permissions:grant", "Grant permissions to a user or a group."),
        "account": ("auth.permissions:account", "Map a user to a Unix account."),
        "revoke": ("auth.revoke:revoke", "Revoke the identity of a user or a machine."),
        "handover": ("auth.handover:handover", "Give the jobs of a user to another user."),
        "audit": ("auth.audit:audit", "Print or verify the audit log."),
        "lockout": ("auth.lockout:lockout", "End all access that a theft has given."),
        "tls": ("auth.tls:tls", "Provision certificates offline, or rotate the authority."),
    }
}
_SHORT_FORM: Final = "The name of this group may be omitted, as in `trimast {}`."

cluster: Final = LazyGroup(
    "cluster",
    help=f"Observe and maintain a cluster. {_SHORT_FORM.format('events')}",
    commands_by_title=_CLUSTER,
    shortcuts={"status": TOP_LEVEL["Inspect the cluster"]["status"]},
)
auth: Final = LazyGroup(
    "auth",
    help=f"Manage access to a cluster. {_SHORT_FORM.format('token')}",
    commands_by_title=_AUTH,
    shortcuts={"login": TOP_LEVEL["Set up a cluster"]["login"]},
)

SHORTCUTS: Final[CommandSpecs] = {
    **{
        name: spec
        for section in (*_CLUSTER.values(), *_AUTH.values())
        for name, spec in section.items()
    },
    "explain": ("job.explain:explain", "Explain why a job is waiting."),
    "pools": ("cluster.pools:list_pools", "List the pools of machines on demand."),
    "completion": ("completion:completion", "Print a shell completion script."),
}

_EQUIVALENTS: Final = {
    "run": "srun salloc shell",
    "submit": "sbatch qsub apply deploy cron",
    "jobs": "squeue qstat ps ls list queue",
    "jobs --completed": "sacct history",
    "cancel": "scancel qdel kill rm delete",
    "logs": "log output tail",
    "agents": "sinfo nodes top",
    "masters": "server servers leader",
    "status": "info",
    "agent": "node",
    "task": "alloc",
    "role": "quota namespace roles sacctmgr",
    "auth": "acl user users",
    "volume": "volumes pvc",
    "secret": "secrets var vault",
    "cluster": "operator",
    "config": "settings policy",
    "cluster web": "ui dashboard",
    "job show": "show describe scontrol",
    "job wait": "wait",
    "job retry": "retry requeue",
    "job restart": "restart",
    "job release": "release",
    "job fetch": "fetch cp copy download",
    "job results": "results",
    "job forward": "forward port-forward",
    "job attempts": "attempts",
    "job forget": "forget",
    "job move": "move",
    "job pull": "pull",
    "job rollback": "rollback",
    "job scale": "scale",
    "job time-limit": "time-limit",
    "job trigger": "trigger",
    "job versions": "versions",
    "task files": "files",
    "task pause": "pause",
    "task resume": "resume unpause",
    "task exec": "exec",
    "task attach": "attach",
    "agent drain": "drain",
    "framework teardown": "teardown",
    "--version": "version",
    "--help": "help",
}
HINTS: Final = {
    word: f"trimast {command}" for command, words in _EQUIVALENTS.items() for word in words.split()
}
"""Our command for each word that users of Slurm, Nomad, Docker or Kubernetes try first."""
