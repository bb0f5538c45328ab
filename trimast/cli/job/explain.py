"""`trimast explain`: explains why a job is waiting, or why a framework gets no offers."""

import click

from trimast.cli.completion import complete_job
from trimast.cli.connection import Target, masters_options, open_jobs, resolve_masters
from trimast.cli.errors import cli_errors
from trimast.model.strings import printable
from trimast.net.client.api_client import quote_name
from trimast.net.client.responses import Explanation


class _ExplainGroup(click.Group):
    """A group in which `job` may be omitted, as in `trimast explain NAME`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        is_job = args and args[0] not in (*self.commands, *ctx.help_option_names)
        if is_job:
            args = ["job", *args]
        return super().parse_args(ctx, args)


@click.group(cls=_ExplainGroup)
def explain() -> None:
    """Explain why a job or a framework is waiting."""


@explain.command("job")
@click.argument("name", shell_complete=complete_job)
@masters_options
def explain_job(name: str, target: Target) -> None:
    """Explain why instances of a job are waiting."""
    with open_jobs(target) as client:
        print("\n".join(map(printable, client.explain(name))))


@explain.command("framework")
@click.argument("framework_id")
@masters_options
def explain_framework(framework_id: str, target: Target) -> None:
    """Explain why a framework gets no offers, or which it will get."""
    masters = resolve_masters(target)
    with cli_errors(), masters.api() as api:
        path = f"/v1/frameworks/{quote_name(framework_id)}/explanation"
        explanation: Explanation = api.get(path)
    print("\n".join(map(printable, explanation["lines"])))
