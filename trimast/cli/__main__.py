"""The `trimast` command. Subcommands are imported only when they run, to start fast."""

import os
import sys
from typing import NoReturn

import click

from trimast.auth.argv_tokens import hide_tokens
from trimast.cli.lazy_group import LazyGroup

CLUSTER = "Local cluster"
MACHINES = "Several machines"
WORK = "Work"
STATUS = "Status"
MAINTENANCE = "Maintenance"
ACCESS = "Access"
PROCESSES = "Servers"

INTERRUPTED = 130
"""The exit code of shells for SIGINT: 128 + 2."""


def _print_version(context: click.Context, _option: click.Parameter, is_requested: bool) -> None:
    if is_requested:
        from trimast.process.build import build_version

        click.echo(f"trimast {build_version()}")
        context.exit()


@click.group(
    cls=LazyGroup,
    commands_by_title={
        CLUSTER: {
            "demo": ("local.demo:demo", "Kill the leader while a job runs, and verify the result."),
            "up": ("local.commands:up", "Start a local cluster."),
            "down": ("local.commands:down", "Stop the local cluster and its tasks."),
            "kill-leader": ("drill.commands:kill_leader", "Kill the leading master (kill -9)."),
            "start-master": ("local.commands:start_master", "Restart one stopped master."),
            "revive": ("local.commands:revive_dead", "Restart all stopped masters and agents."),
            "drill": (
                "drill.commands:drill",
                "Kill or freeze the leader, and verify the failover.",
            ),
        },
        MACHINES: {
            "init": ("machines.init:init", "Create a cluster on this machine."),
            "join": (
                "machines.join:join",
                "Add this machine to a cluster as a master or an agent.",
            ),
            "start": ("machines.control:start", "Start the master or agent of this machine."),
            "stop": ("machines.control:stop", "Stop the master or agent of this machine."),
            "login": ("machines.login:login", "Log in to a cluster from this machine."),
        },
        WORK: {
            "run": ("job.submit:run", "Run a command on the cluster and return its exit code."),
            "submit": ("job.submit:submit", "Submit a job without waiting for it."),
            "job": ("job.commands:job", "Show, wait for, cancel or retry a job; print its output."),
            "explain": ("job.explain:explain", "Explain why a job is waiting."),
            "task": (
                "task.commands:task",
                "Show logs and files of a task; run commands in it; kill it.",
            ),
            "framework": ("cluster.frameworks:framework", "Remove a framework and its tasks."),
        },
        STATUS: {
            "status": ("cluster.status:status", "Show whether the cluster is healthy."),
            "jobs": ("job.listing:jobs", "List jobs."),
            "events": ("cluster.events:events", "Stream cluster events."),
            "masters": ("cluster.masters:masters", "List masters: role, term and log position."),
            "agents": ("cluster.agents:agents", "List agents: state and resources."),
            "frameworks": ("cluster.frameworks:frameworks", "List frameworks."),
            "tasks": ("task.listing:tasks", "List tasks, running or completed."),
            "usage": ("cluster.roles:usage", "Show resource usage by role, user or job."),
            "offers": ("cluster.frameworks:offers", "List outstanding resource offers."),
            "health": ("cluster.health:health", "Check whether a master or an agent is ready."),
        },
        MAINTENANCE: {
            "debug": ("cluster.debug:debug", "Write a support bundle with logs and metrics."),
            "role": ("cluster.roles:role", "Manage the weights and quotas of roles."),
            "transfer-leader": (
                "cluster.transfer_leader:transfer_leader",
                "Move leadership to another master.",
            ),
            "backup": (
                "cluster.backup:backup",
                "Back up the cluster, or check a backup.",
            ),
            "inspect": ("servers:inspect", "Show the contents of a data directory or a backup."),
            "restore": ("servers:restore", "Restore a cluster that has no certificates."),
            "hold": ("cluster.hold:hold", "List and release the work held after a restore."),
            "recover": ("servers:recover", "Recover from one master after losing quorum."),
        },
        ACCESS: {
            "access": ("auth.permissions:access", "List machines, users and permissions."),
            "token": ("auth.tokens:token", "Create join tokens for machines and users."),
            "grant": ("auth.permissions:grant", "Grant permissions to a user."),
            "revoke": ("auth.revoke:revoke", "Revoke the identity of a user or a machine."),
            "web": ("proxy:open_web", "Open the web UI with your certificate."),
            "proxy": ("proxy:proxy", "Run a local proxy for tools without certificates."),
            "prometheus": ("cluster.prometheus:prometheus", "Print a Prometheus configuration."),
            "audit": ("auth.audit:audit", "Print or verify the audit log."),
        },
        PROCESSES: {
            "master": ("servers:master", "Run a master, or change the set of masters."),
            "agent": ("servers:agent", "Run an agent, drain it, or trust it."),
            "completion": ("completion:completion", "Print a shell completion script."),
            "tls": (
                "auth.tls:tls",
                "Provision certificates offline, or rotate the certificate authority.",
            ),
        },
    },
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Show the version and exit.",
)
def cli() -> None:
    """Trimast runs tasks on a cluster of machines, and keeps them running when its leader fails.

    Exit codes: 0 success, 1 failure, 2 usage error, 3 no leader within --timeout.
    """


def main() -> None:
    if hide_tokens():
        click.echo(
            "warning: other users of this machine can read a token on a command line; better: "
            "write - instead, and pipe it in: echo TOKEN | trimast …",
            err=True,
        )
    # Users should not see gRPC's own messages about lost connections.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    try:
        # Commands return None; with standalone_mode=False click returns their exit code.
        _exit_process(cli.main(prog_name="trimast", standalone_mode=False))
    except click.exceptions.NoArgsIsHelpError as error:
        click.echo(error.format_message())
    except click.UsageError as error:
        where = error.ctx.command_path if error.ctx else "trimast"
        click.echo(f"{where}: {error.format_message().rstrip('.')}; see: {where} --help", err=True)
        sys.exit(error.exit_code)
    except click.ClickException as error:
        error.show()
        sys.exit(error.exit_code)
    except (click.Abort, KeyboardInterrupt):
        sys.exit(INTERRUPTED)
    except BrokenPipeError:
        # The reader of our output has closed the pipe, as `head` does.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(1)
    except OSError as error:  # For example, a file that the user named cannot be opened.
        click.echo(f"trimast: {error}", err=True)
        sys.exit(1)


def _exit_process(code: int | None) -> NoReturn:
    """Exit, skipping interpreter cleanup for short commands, where it takes 10% of the time."""
    if "asyncio" in sys.modules:
        sys.exit(code)
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code or 0)


if __name__ == "__main__":
    main()
