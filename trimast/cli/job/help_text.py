"""The help of `trimast submit` and `trimast run`: a summary for `-h`, and groups for `--help`."""

from collections.abc import Mapping
from inspect import cleandoc
from typing import Any, Final

import click

from trimast.process.option_groups import GroupedCommand

SUBMIT_EXAMPLES: Final = {
    "One job, whose output `trimast logs -f fit` follows": (
        "trimast submit --name fit --cpus 1 --memory 512M fit.py"
    ),
    "A job array, with one instance per line of a file": (
        "trimast submit --each-line inputs.txt fit.py {}"
    ),
    "A parameter sweep": (
        "trimast submit --grid rate=0.1,0.01 --file fit.py -- python3 fit.py {rate}"
    ),
    "A service that listens on $PORT": ("trimast submit --service --name web --ports 1 serve.py"),
    "A script, which may have #SBATCH lines": "trimast submit job.sh",
}
RUN_EXAMPLES: Final = {
    "One command": "trimast run -- uname -n",
    "A script, with a core and 512 MiB of memory": ("trimast run --cpus 1 --memory 512M fit.py"),
    "Three instances, each with its number": "trimast run --count 3 -- echo instance {}",
    "A filter, which reads your stdin": "trimast run -- sort < inputs.txt",
    "An interactive shell": "trimast run --tty -- bash",
}
COMMON_OPTIONS: Final = {
    "--name": "Name of the job.",
    "--cpus": "CPU cores of each instance.",
    "--memory": "Memory of each instance, such as 2G.",
    "--gpus": "GPUs of each instance, or a share of one: 0.25.",
    "--time-limit": "Time limit of each attempt, such as 1h30m.",
    "--retries": "Maximum number of retries of a failed instance.",
    "--count": "Number of instances. Their numbers replace {}.",
    "--each-line": "Run one instance per line, which replaces {}.",
    "--grid": "Run one instance per value, which replaces {NAME}.",
    "--env": "Set an environment variable.",
    "--file": "Upload a file or a directory.",
    "--requirements": "Install Python packages.",
    "--image": "Run in a container image.",
    "--after": "Start once a job has succeeded, or a service is healthy.",
    "--service": "Restart instances whenever they exit.",
    "--ports": "Number of ports to allocate. The first is $PORT.",
    "--cron": "Run periodically, such as '30 2 * * *'.",
    "--tty": "Run in a terminal.",
    "--fetch": "Copy the files that it writes here.",
    "--wait": "Wait for the job, and return its exit code.",
    "--dry-run": "Print what would be submitted.",
}
"""The options that `-h` lists, each with a summary that fits on one line."""
OPTION_GROUPS: Final = {
    "Common options": "--name --cpus --memory --gpus --time-limit --retries --env --wait --dry-run",
    "Job arrays and sweeps": "--count --array --each-line --each-row --grid --max-parallel --gang",
    "Input files": "--project --file --exclude --uri --input-from",
    "Python packages": "--requirements --extra --group --python-version",
    "Output and results": "--output --error --outputs --results --fetch",
    "Process": "--secret --cwd --user --clean --tty --no-stdin",
    "More resources": "--nodes --exclusive --memory-limit --oom-policy --resources",
    "Failures and stopping": (
        "--final-exit-code --max-failed --checkpoint --at-most-once --lost-after --kill-signal "
        "--kill-grace"
    ),
    "Scheduling": (
        "--after --begin --priority --role --shared --constraint --strategy --max-per-agent"
    ),
    "Containers and volumes": "--image --arg --volume",
    "Network and health checks": "--ports --publish --uses --network --health --health-grace",
    "Services": "--service --every-agent --scale-min --scale-max --scale-cpu",
    "Rolling updates": (
        "--update-max-parallel --update-min-healthy-time --update-surge --update-max-unavailable "
        "--update-progress-deadline"
    ),
    "Cron jobs": "--cron --cron-time-zone --cron-overlap --cron-max-delay",
    "Notifications": "--notify --notify-on",
    "Names and updates": "--replace --label --check-index --owner --json",
    "Connection": "--cluster --master --dir --timeout",
}
"""The sections of `--help`."""


class SummarizedCommand(GroupedCommand):
    """A command whose help begins with examples, and whose `-h` lists only the common options.

    Args:
        examples: The command line for each caption.
    """

    def __init__(self, *args: Any, examples: Mapping[str, str], **more: Any) -> None:
        super().__init__(*args, option_groups=OPTION_GROUPS, **more)
        self._examples = examples
        summary_option = click.Option(
            ["-h"],
            is_flag=True,
            is_eager=True,
            expose_value=False,
            callback=self._print_summary,
            help="Show only the examples and the common options.",
        )
        self.params.append(summary_option)

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        self._format_examples(formatter)
        with formatter.section("Description"):
            formatter.write_text(cleandoc(self.help or ""))

    def _format_examples(self, formatter: click.HelpFormatter) -> None:
        with formatter.section("Examples"):
            for caption, command in self._examples.items():
                # A wrapped command could not be pasted into a shell.
                formatter.write(f"  # {caption}\n  {command}\n")

    def _print_summary(
        self, ctx: click.Context, _option: click.Parameter, is_requested: bool
    ) -> None:
        if not is_requested or ctx.resilient_parsing:
            return
        formatter = ctx.make_formatter()
        self.format_usage(ctx, formatter)
        self._format_examples(formatter)
        formatter.write_paragraph()
        formatter.write_text(self.get_short_help_str(limit=100))
        with formatter.section("Common options"):
            formatter.write_dl(self._list_common_options(ctx))
        formatter.write_paragraph()
        formatter.write_text(f"For all options and their defaults: {ctx.command_path} --help")
        click.echo(formatter.getvalue(), nl=False)
        ctx.exit()

    def _list_common_options(self, ctx: click.Context) -> list[tuple[str, str]]:
        records = {option.opts[-1]: option.get_help_record(ctx) for option in self.params}
        rows = []
        for flag, summary in COMMON_OPTIONS.items():
            if record := records.get(flag):
                synopsis, _ = record
                rows.append((synopsis, summary))
        return rows
