"""`trimast task attach`: connects to the terminal of a task."""

from pathlib import Path
from urllib.parse import quote

import click

from trimast.cli.completion import complete_task
from trimast.cli.connecting import masters_options, resolve_masters
from trimast.cli.failing import run_async
from trimast.cli.sandbox.finding import framework_option, locate_task
from trimast.cli.sandbox.terminal import use_terminal


@click.command("attach")
@click.argument("task_id", shell_complete=complete_task)
@masters_options
@framework_option
def attach(
    task_id: str, master: str | None, folder: Path | None, timeout_s: float, framework_id: str
) -> None:
    """Connect to the terminal of a running task. Ctrl-P Ctrl-Q detaches.

    The task must have been started with a terminal (`tty_info`). For other tasks, use `trimast task
    logs`, or open a shell with `trimast task exec --tty`.
    """
    masters = resolve_masters(master, folder, timeout_s)
    row, agent = locate_task(masters, task_id, framework_id)
    path = f"/attach/{quote(row['framework_id'], safe='')}/{quote(row['id'], safe='')}"
    run_async(lambda: use_terminal(agent, path))
