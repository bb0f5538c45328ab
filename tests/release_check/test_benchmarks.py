"""`make bench` runs the commands of docs/explanations/performance.md."""

import runpy
import shlex
import subprocess
import sys
from argparse import ArgumentParser
from pathlib import Path

import pytest

from tests.bench import hyperqueue
from tests.bench.__main__ import PAGE, parse_parts
from tests.harness.sources import ROOT
from tests.release_check.history import History
from tests.release_check.output import parse_output
from tests.release_check.parts import Part

PARTS = parse_parts(PAGE.read_text())


def test_a_part_runs_the_printed_command_and_has_a_history_of_its_own(tmp_path: Path) -> None:
    command = "python -m tests.bench.arrays --count 5"
    [part] = parse_parts(f"```sh\n{command}  # array\n```")
    options = ["--dry-run", f"--file={ROOT}/Makefile"]
    recipe = subprocess.check_output([*part.command, *options], cwd=tmp_path, text=True)
    assert f".venv/bin/{command}" in recipe.splitlines()
    with History(tmp_path, part).lock():
        assert (tmp_path / "build/bench/array").is_dir()


def test_a_command_without_a_name_is_refused() -> None:
    with pytest.raises(ValueError, match="has no name"):
        parse_parts("python -m tests.bench.arrays")


def test_every_benchmark_can_be_selected_alone() -> None:
    assert PARTS
    for part in PARTS:
        assert [other for other in PARTS if other.has_name(part.name)] == [part]


def test_a_missing_peer_counts_as_skipped(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "hyperqueue", None)
    assert not hyperqueue.is_installed()
    assert parse_output(capsys.readouterr().err).skip_reasons


@pytest.mark.long
@pytest.mark.parametrize("part", PARTS, ids=lambda part: part.name)
def test_a_benchmark_accepts_its_printed_options(
    part: Part, monkeypatch: pytest.MonkeyPatch
) -> None:
    module, *arguments = shlex.split(part.variables["BENCHMARK"])
    parse_args = ArgumentParser.parse_args

    def parse_and_exit(parser: ArgumentParser) -> None:
        parse_args(parser, arguments)
        sys.exit("accepted")

    monkeypatch.setattr(ArgumentParser, "parse_args", parse_and_exit)
    # runpy warns about a module that another benchmark has imported.
    if not hasattr(sys.modules.get(module), "__path__"):
        monkeypatch.delitem(sys.modules, module, raising=False)
    with pytest.raises(SystemExit, match="accepted"):
        runpy.run_module(module, run_name="__main__")
