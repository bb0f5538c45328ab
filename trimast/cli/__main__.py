"""The `trimast` command. Subcommands are imported only when they run, to start fast."""

import os
import sys
from typing import NoReturn

import click

from trimast.cli.lazy_group import LazyGroup
from trimast.edge.visible_tokens import hide_tokens

CLUSTER = "Local cluster"
MACHINES = "Several machines"
WORK = "Work"
LOOK = "Status"
CARE = "Maintenance"
ACCESS = "Access"
PROCESSES = "Servers"

INTERRUPTED = 130
"""The exit code of shells for SIGINT: 128 + 2."""


@click.group(
    cls=LazyGroup,
    commands_by_title={
        CLUSTER: {
            "demo": ("demo:demo", "Kill the leader during real work, and check the result."),
            "up": ("local:up", "Start a local cluster."),
            "down": ("local:down", "Stop the local cluster and its tasks."),
            "kill-leader": ("local:kill_leader", "Kill its leading master (kill -9)."),
            "start-master": ("local:start_master", "Restart one stopped master."),
            "revive": ("local:revive_dead", "Restart all stopped masters and agents."),
            "drill": ("drill:drill", "Measure failovers by killing masters or agents."),
        },
        MACHINES: {
            "init": ("machines.init:init", "Create a cluster on this machine."),
            "join": ("machines.join:join", "Make this machine a master or an agent."),
            "login": ("machines.login:login", "Command a cluster from this machine."),
        },
        WORK: {
            "run": ("run:run", "Run a command on the cluster and return its exit code."),
            "submit": ("submit:submit", "Put a job into the queue, and return at once."),
            "job": ("job:job", "Show, wait for, cancel or retry a job; print its output."),
            "explain": ("explain:explain", "Explain why a job is waiting."),
            "task": ("task:task", "Show logs and files of a task; run commands in it; kill it."),
            "framework": ("framework:framework", "Remove a framework and its tasks."),
        },
        LOOK: {
            "jobs": ("jobs:jobs", "List jobs."),
            "events": ("events:events", "Print what happens in the cluster."),
            "masters": ("masters:masters", "List masters: role, term and log position."),
            "agents": ("agents:agents", "List agents: state and resources."),
            "frameworks": ("frameworks:frameworks", "List frameworks."),
            "tasks": ("tasks:tasks", "List tasks, running or completed."),
            "usage": ("usage:usage", "Print who has used how much of the cluster."),
            "offers": ("offers:offers", "List outstanding resource offers."),
            "health": ("health:health", "Check whether a master or an agent is ready."),
        },
        CARE: {
            "role": ("role:role", "Share the cluster between teams: weights, limits, guarantees."),
            "transfer-leader": (
                "transfer_leader:transfer_leader",
                "Move leadership to another master.",
            ),
            "backup": ("backup:backup", "Back up the registry to a file, or check a backup."),
            "inspect": ("process:inspect", "Show the contents of a data directory or a backup."),
            "restore": ("process:restore", "Create a master's data directory from a backup."),
            "recover": ("process:recover", "Continue with one master after a majority was lost."),
        },
        ACCESS: {
            "access": ("access.permissions:access", "List machines, people and permissions."),
            "token": ("access.tokens:token", "Let machines and people join."),
            "grant": ("access.permissions:grant", "Give a client permissions."),
            "revoke": ("access.revoking:revoke", "End an identity at once."),
            "web": ("proxy:open_web", "Open the web page with your certificate."),
            "proxy": ("proxy:proxy", "Serve tools that have no certificates."),
            "prometheus": ("prometheus:prometheus", "Print a configuration for Prometheus."),
            "audit": ("access.audit:audit", "Print who has done what."),
        },
        PROCESSES: {
            "master": ("process:master", "Run a master, or change the set of masters."),
            "agent": ("process:agent", "Run an agent, drain it, or trust it."),
            "completion": ("completion:completion", "Complete commands and ids in your shell."),
            "tls": (
                "tls:tls",
                "Provision certificates offline, or rotate the certificate authority.",
            ),
        },
    },
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(package_name="trimast", message="trimast %(version)s")
def cli() -> None:
    """Trimast runs tasks on a cluster of machines, and keeps them running when its leader fails.

    Exit codes: 0 success, 1 failure, 2 wrong usage, 3 no leader within --timeout.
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
        _end(cli.main(prog_name="trimast", standalone_mode=False))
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
    except OSError as error:  # Of a file that the user has named.
        click.echo(f"trimast: {error}", err=True)
        sys.exit(1)


def _end(code: int | None) -> NoReturn:
    """The kernel cleans up after short commands: Python needs a tenth of their time for that."""
    if "asyncio" in sys.modules:
        sys.exit(code)
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code or 0)


if __name__ == "__main__":
    main()
