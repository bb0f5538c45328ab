"""Lists the options of a command by subject in its `--help`."""

from collections.abc import Mapping
from typing import Any

import click

OptionGroups = Mapping[str, str]
"""Maps the title of each section to its flags, which are separated by whitespace."""


class GroupedCommand(click.Command):
    """A command whose help has a section for each group of options.

    Commands can share groups, since flags that a command lacks are ignored. Options without a
    group, such as `--help`, come last.
    """

    def __init__(self, *args: Any, option_groups: OptionGroups, **more: Any) -> None:
        super().__init__(*args, **more)
        self.option_groups = option_groups

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        unlisted = {}
        for parameter in self.get_params(ctx):
            if isinstance(parameter, click.Option) and (row := parameter.get_help_record(ctx)):
                unlisted[parameter.opts[-1]] = row
        for title, flags in self.option_groups.items():
            rows = [unlisted.pop(flag) for flag in flags.split() if flag in unlisted]
            if rows:
                with formatter.section(title):
                    formatter.write_dl(rows)
        with formatter.section("Other options"):
            formatter.write_dl(list(unlisted.values()))
