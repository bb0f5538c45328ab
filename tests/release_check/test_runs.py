"""The release check in a small repository, whose suites are shell commands."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.conditions import eventually
from tests.harness.sources import ROOT
from tests.release_check.__main__ import main
from tests.release_check.history import History, Result, Revision, Run
from tests.release_check.output import parse_output
from tests.release_check.parts import Part
from tests.release_check.runner import read_revision

MAKEFILE = """
good:
\t@test -z "$(ONLY)" && echo 3 passed, 7 deselected in 0.01s
bad:
\t@false
optional:
\t-@false
untidy:
\t@touch new-file
slow:
\t@touch build/started; until test -e build/finish; do sleep 0.01; done
"""
FIRST = Part("good-1", "good")
SECOND = Part("good-2", "good")


def commit(checkout: Path) -> str:
    author = "-c user.name=test -c user.email=test@example.org -c commit.gpgsign=false"
    script = f"git init -q && git add . && git {author} commit -q --allow-empty -m change"
    subprocess.run(script, shell=True, cwd=checkout, check=True)
    return read_revision(checkout).commit


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    (tmp_path / "Makefile").write_text(MAKEFILE)
    (tmp_path / ".gitignore").write_text("build\n")
    commit(tmp_path)
    return tmp_path


def read_table(capsys: pytest.CaptureFixture[str], *columns: str) -> list[str]:
    """Return these columns of the table that was printed last."""
    table = capsys.readouterr().out.rpartition("| part")[2].partition("\n\n")[0]
    header, _, *rows = (
        [cell.strip() for cell in line.split("|")] for line in f"| part{table}".splitlines()
    )
    return [" ".join(row[header.index(column)] for column in columns).strip() for row in rows]


@pytest.mark.parametrize(
    ("output", "result"),
    [
        ("== 2 passed, 1 warning in 75.10s (0:01:15) ==", Result.PASSED),
        ("2 passed, 1 skipped in 0.10s\r\n5 passed in 0.20s", Result.PARTLY_SKIPPED),
        ("SKIPPED: no ordinary user\n5 passed in 0.20s", Result.PARTLY_SKIPPED),
        ("2 passed, 1 left to root in 0.10s\n5 passed in 0.20s", Result.PASSED),
        ("1 skipped, 4 deselected in 0.10s", Result.SKIPPED),
        ("SKIPPED: micromamba is missing", Result.SKIPPED),
        ("2 passed, 1 error in 0.10s", Result.FAILED),
        ("..  [100%]Error in sys.excepthook:\n2 passed in 0.10s", Result.FAILED),
        ("RuntimeWarning: coroutine 'stop' was never awaited", Result.FAILED),
    ],
)
def test_an_exit_code_of_zero_is_not_enough(output: str, result: Result) -> None:
    revision = Revision("abc", is_dirty=False)
    run = Run(1, ["make"], revision, exit_code=0, findings=parse_output(output))
    assert run.result is result


@pytest.mark.long
def test_only_a_lack_of_privileges_leaves_a_test_to_root(tmp_path: Path) -> None:
    tests = tmp_path / "test_skips.py"
    tests.write_text(
        "import pytest\n"
        "def test_mount(): pytest.skip('only root can mount')\n"
        "def test_proxy(): pytest.skip('needs nginx')\n"
    )
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--root-runs-too"]
    output = subprocess.check_output([*command, tests], cwd=ROOT, text=True)
    assert "1 skipped, 1 left to root" in output


def test_a_failure_stops_no_other_part_and_is_retried(
    checkout: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    parts = [Part("bad", "bad"), Part("optional", "optional"), FIRST]
    assert main(checkout, parts, []) == 1
    assert main(checkout, parts, []) == 1
    assert read_table(capsys, "result", "runs", "passed") == ["FAILED 2", "SKIPPED 2", "passed 1 3"]
    assert len(list(checkout.glob("build/release-check/bad/*.log"))) == 2


def test_results_of_earlier_commits_stay_until_their_part_is_named(
    checkout: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    parts = [FIRST, SECOND]
    old = read_revision(checkout).commit
    assert main(checkout, parts, ["good-1"]) == 1
    assert main(checkout, parts, ["--table"]) == 1
    assert read_table(capsys, "result") == ["passed", "not run"]
    new = commit(checkout)
    assert main(checkout, parts, []) == 0
    assert read_table(capsys, "commit") == [old, new]
    assert main(checkout, parts, ["good"]) == 0
    assert read_table(capsys, "commit", "runs") == [f"{new} 2", f"{new} 1"]
    assert main(checkout, parts, ["--again"]) == 0
    assert read_table(capsys, "runs") == ["3", "2"]


def test_a_run_does_not_count_if_files_changed_before_or_during_it(
    checkout: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    head = read_revision(checkout).commit
    parts = [FIRST, Part("untidy", "untidy"), SECOND]
    assert main(checkout, parts, []) == 1
    dirty = f"DIRTY {head}-dirty"
    assert read_table(capsys, "result", "commit") == [f"passed {head}", dirty, dirty]
    commit(checkout)
    assert main(checkout, parts, []) == 0
    assert read_table(capsys, "runs") == ["1", "2", "2"]


def test_a_result_does_not_count_for_another_command(checkout: Path) -> None:
    assert main(checkout, [Part("long-1", "good", {"SHARD": "1/3"})], []) == 0
    assert main(checkout, [Part("long-1", "good", {"SHARD": "1/2"})], ["--table"]) == 1


def test_the_selection_of_parts_selects_no_tests(
    checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ONLY", "good")
    monkeypatch.setenv("MAKEFLAGS", " -- ONLY=good")
    assert main(checkout, [FIRST], ["good"]) == 0


@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_part_runs_again_once_its_processes_have_exited(
    checkout: Path, capsys: pytest.CaptureFixture[str], signal_number: int
) -> None:
    slow = Part("slow", "slow")
    parts = [slow, FIRST]
    code = f"from tests.release_check.__main__ import *; main(Path('{checkout}'), {parts}, [])"
    with subprocess.Popen([sys.executable, "-c", code], cwd=ROOT) as interrupted:
        try:
            assert eventually((checkout / "build/started").exists)
            interrupted.send_signal(signal_number)
            assert main(checkout, parts, []) == 1
            assert read_table(capsys, "result") == ["unfinished", "passed"]
        finally:
            (checkout / "build/finish").touch()
    assert eventually(lambda: main(checkout, parts, []) == 0)
    assert History(checkout, slow).last_number() == 2
