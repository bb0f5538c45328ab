"""Generates docs/reference/ from the code, and from a local cluster. `make docs` runs this."""

import asyncio
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final
from urllib.request import urlopen

import click
from prometheus_client.parser import text_string_to_metric_families

from trimast.cli.__main__ import cli
from trimast.cli.command_table import SHORTCUTS
from trimast.local.lifecycle import bring_down, bring_up
from trimast.model.policy import DEFAULTS, SECRET_SETTINGS, ClusterPolicy, format_setting
from trimast.process.settings import describe_fields

DIRECTORY: Final = Path(__file__).parent.parent / "docs" / "reference"
_SERVERS: Final = ("master", "agent")


def describe_commands(command: click.Command, context: click.Context) -> Iterator[str]:
    """Yield the help of a command and of those below it, as paragraphs of Markdown."""
    words = context.command_path.split()
    yield f"{'#' * max(2, min(len(words), 4))} {context.command_path}"
    if words[-1] == "run" and words[-2] in _SERVERS:
        yield f"See [the settings](settings.md#settings-of-{words[-2]}s)."
    elif command.get_help_option(context) is None:  # It passes its arguments to another program.
        yield _run_help(*words[1:])
    else:
        yield f"```\n{command.get_help(context)}\n```"
    if not isinstance(command, click.Group):
        return
    for name in command.list_commands(context):
        is_listed_in_group = command is cli and name in SHORTCUTS.keys() - {"explain", "completion"}
        if not is_listed_in_group and (each := command.get_command(context, name)):
            yield from describe_commands(each, click.Context(each, context, name))


def describe_settings() -> Iterator[str]:
    yield "## The policy of a cluster"
    yield "[`trimast config`](../guides/policy.md) lists and changes these settings."
    rows = (
        f"| `{name}` | `{format_setting(name, DEFAULTS.get(name, ''))}` | {meaning} |"
        for name, meaning in sorted((describe_fields(ClusterPolicy) | SECRET_SETTINGS).items())
    )
    yield "\n".join(["| setting | default | meaning |", "|---|---|---|", *rows])
    for server in _SERVERS:
        yield f"## Settings of {server}s"
        yield _run_help(server, "run")


def describe_python() -> Iterator[str]:
    for module in ("trimast.jobs", "trimast.framework"):
        yield f"## {module}"
        yield f"```{{eval-rst}}\n.. automodule:: {module}\n```"


def describe_routes(document: dict[str, Any]) -> Iterator[str]:
    yield "See [the conventions](http-api.md), and [openapi.json](openapi.json) for all schemas."
    for path, operations in sorted(document["paths"].items()):
        for method, operation in operations.items():
            yield f"## `{method.upper()} {path}`"
            yield f"{operation['summary']} {operation['description']}"
            yield "\n".join(
                f"- `{each['name']}`: {' '.join(each['description'].split())}"
                for each in operation["parameters"]
                if each["in"] != "path"
            )


def describe_decisions() -> Iterator[str]:
    """Yield the index of the decisions without its title, and add their pages to the site."""
    index = (DIRECTORY.parent / "decisions" / "README.md").read_text(encoding="utf-8")
    _title, body = index.split("\n\n", 1)
    yield body.replace("](", "](../decisions/")
    yield "```{toctree}\n:glob:\n:hidden:\n\n../decisions/*\n```"


def describe_metrics(expositions: Iterable[str]) -> Iterator[str]:
    yield "These are the metrics of a local cluster. Certificates and optional features add some."
    for server, exposition in zip(_SERVERS, expositions, strict=True):
        rows = sorted(
            f"| `{each.name}{'_total' * (each.type == 'counter')}` | {each.type} "
            f"| {each.documentation} |"
            for each in text_string_to_metric_families(exposition)
        )
        yield f"## Metrics of {server}s"
        yield "\n".join(["| metric | type | meaning |", "|---|---|---|", *rows])


def _run_help(*words: str) -> str:
    command = [sys.executable, "-m", "trimast.cli", *words, "--help"]
    return f"```\n{subprocess.check_output(command, text=True)}```"


def _fetch(address: str, path: str) -> str:
    with urlopen(f"http://{address}{path}", timeout=10) as response:
        return str(response.read().decode())


def _write(name: str, title: str, paragraphs: Iterable[str]) -> None:
    text = "\n\n".join([f"# {title}", *filter(None, paragraphs)])
    (DIRECTORY / f"{name}.md").write_text(f"{text}\n", encoding="utf-8")


def main() -> None:
    DIRECTORY.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="trimast-docs-") as directory:
        cluster = asyncio.run(bring_up(Path(directory), masters=1, agents=1))
        try:
            openapi = _fetch(cluster.masters[0].http, "/openapi.json")
            addresses = cluster.masters[0].http, cluster.agents[0].http
            metrics = [_fetch(address, "/metrics") for address in addresses]
        finally:
            bring_down(Path(directory))
    (DIRECTORY / "openapi.json").write_text(openapi, encoding="utf-8")
    context = click.Context(cli, info_name="trimast", terminal_width=88)
    _write("commands", "Command line", describe_commands(cli, context))
    _write("settings", "Settings", describe_settings())
    _write("python", "Python API", describe_python())
    _write("http", "HTTP routes", describe_routes(json.loads(openapi)))
    _write("metrics", "Metrics", describe_metrics(metrics))
    _write("decisions", "Decisions", describe_decisions())


if __name__ == "__main__":
    main()
