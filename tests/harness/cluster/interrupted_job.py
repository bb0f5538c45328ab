"""A batch job without retries whose first attempts run until their machine stops."""

import json
from collections.abc import Callable
from pathlib import Path

from tests.harness.conditions import eventually

NAME = "interrupted"
HANDLERS = (
    "-",
    "'exit 0'",
    "'exit 1'",
    "'trap \"\" TERM; touch saving; sleep 4; touch saved; exit 1'",
)
"""How each instance reacts to SIGTERM. The last one needs more than the default grace period."""


class InterruptedJob:
    """Submits the job, and waits until all its instances run.

    Args:
        run: Returns the output of `trimast` with these arguments.
        directory: A new directory for the marker files of the tasks.
    """

    def __init__(self, run: Callable[..., str], directory: Path) -> None:
        self._run = run
        self._directory = directory
        directory.mkdir()
        directory.chmod(0o777)
        # The loop keeps a shell alive if Slurm signals its child first.
        for number, handler in enumerate(HANDLERS):
            (directory / f"{number}.sh").write_text(
                f"cd {directory}\ntrap {handler} TERM\n"
                f"mkdir started-{number} || exit 0\nwhile :; do sleep 600 & wait $!; done\n"
            )
        options = (f"--count={len(HANDLERS)}", "--cpus=0.1", "--retries=0", "--kill-grace=15s")
        run("submit", "--name", NAME, *options, "--", "sh", f"{directory}/{{}}.sh")
        assert eventually(self._have_all_started), run("explain", NAME)

    def has_begun_saving(self) -> bool:
        return (self._directory / "saving").exists()

    @property
    def has_saved(self) -> bool:
        """Whether the slowest instance had the time to handle SIGTERM."""
        return (self._directory / "saved").exists()

    def assert_rescheduled_once(self, reason: str) -> None:
        """Wait for the job. Each instance must have ended for this reason, and then succeeded."""
        self._run("job", "wait", NAME)
        attempts = json.loads(self._run("job", "attempts", NAME, "--json"))
        ends = sorted((row["attempt"], row["reason"]) for row in attempts)
        assert ends == sorted([(0, reason), (1, "exited")] * len(HANDLERS)), attempts

    def _have_all_started(self) -> bool:
        return len(list(self._directory.glob("started-*"))) == len(HANDLERS)
