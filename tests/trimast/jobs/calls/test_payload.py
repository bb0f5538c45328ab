"""A function travels to a worker process, and the outcome of each call travels back."""

import importlib
import math
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.python_projects import write_files
from trimast.agent.sandbox.call_counts import read_call_counts
from trimast.jobs import CallFailed
from trimast.jobs.calls import payload
from trimast.jobs.calls.payload import RemoteTraceback, pack_calls, result_of, unpack_outcomes
from trimast.jobs.calls.worker import indexes_of
from trimast.jobs.engines.archive import ARCHIVE, START
from trimast.jobs.environments.workers import WorkerSetup
from trimast.model.status_update import CallCounts

NO_PROJECT = WorkerSetup([sys.executable], {}, (), "")


@dataclass
class Run:
    results: list[Any]
    process: subprocess.CompletedProcess[str]


def run_archive(sandbox: Path, number: int = 0, **variables: str) -> Run:
    variables |= {"MESOS_SANDBOX": str(sandbox), "TRIMAST_TASK_NUMBER": str(number)}
    for earlier in sandbox.glob("results.*"):
        earlier.unlink()
    process = subprocess.run(
        [sys.executable, "-c", START], env=variables, cwd=sandbox, capture_output=True, text=True
    )
    results: list[Any] = []
    files = sandbox.glob("results.*")
    for outcome in sorted(each for path in files for each in unpack_outcomes(path.read_bytes())):
        try:
            results.append(result_of(outcome, f"item {outcome[0]}"))
        except Exception as error:
            results.append(error)
    return Run(results, process)


def run(sandbox: Path, function: Callable[[Any], Any], items: Sequence[Any], **options: Any) -> Run:
    data = pack_calls(function, items, 1, NO_PROJECT, sends_code=False, **options)
    (sandbox / ARCHIVE).write_bytes(data)
    return run_archive(sandbox)


def test_an_exception_names_its_item_and_fails_the_instance(tmp_path: Path) -> None:
    factor = 2
    done = run(tmp_path, lambda item: factor / item, [1, 0, 4])
    first, error, last = done.results
    assert (first, type(error), last) == (2.0, ZeroDivisionError, 0.5)
    assert error.__notes__ == ["Raised by item 1."]
    assert isinstance(error.__cause__, RemoteTraceback)
    assert "lambda" in str(error.__cause__)
    assert read_call_counts(tmp_path) == CallCounts(2, 1)
    last_line = "1 of 3 calls failed; item 1: ZeroDivisionError: division by zero"
    assert (done.process.returncode, done.process.stderr.splitlines()[-1]) == (1, last_line)


def test_exceptions_keep_their_type_and_message(tmp_path: Path) -> None:
    class NeedsTwoError(Exception):
        def __init__(self, one: str, two: str) -> None:
            super().__init__(one + two)
            self.one, self.lock = one, threading.Lock()

    class FormatsError(FileNotFoundError):
        def __init__(self, name: str) -> None:
            super().__init__(f"no {name}")

    def fail(item: int) -> None:
        raise (NeedsTwoError("no", "thing"), FormatsError("x"), OSError(28, "full", "a"))[item]

    two, formats, full = run(tmp_path, fail, range(3)).results
    assert (type(two), str(two), two.one) == (NeedsTwoError, "nothing", "no")
    assert (type(formats), str(formats)) == (FormatsError, "no x")
    assert (full.errno, full.filename) == (28, "a")


def test_a_crash_an_exit_or_the_time_limit_affects_only_its_own_call(tmp_path: Path) -> None:
    def act(how: str) -> str:
        if how == "signal":
            os.write(2, b"last words")
            os.kill(os.getpid(), signal.SIGKILL)
        elif how == "exit":
            sys.exit(0)
        elif how == "_exit":
            os._exit(0)
        elif how == "interrupt":
            raise KeyboardInterrupt
        return how

    items = ["a", "signal", "exit", "_exit", "interrupt", "b"]
    first, *failures, last = run(tmp_path, act, items).results
    assert (first, last, {type(each) for each in failures}) == ("a", "b", {CallFailed})
    killed, *others = map(str, failures)
    assert killed.startswith("item 1: its process was killed by signal 9")
    assert killed.endswith("last words")
    assert others == [
        "item 2: it called sys.exit(0)",
        "item 3: its process exited with status 0",
        "item 4: it raised KeyboardInterrupt",
    ]
    late = run(tmp_path, lambda _: signal.pause(), [0], time_limit_s=0.01).results[0]
    assert "item 0: it exceeded the time limit of 0.01 s" in str(late)


def test_each_line_of_output_has_the_index_of_its_item(tmp_path: Path) -> None:
    done = run(tmp_path, lambda text: sys.stdout.write(text), ["a\nb\n", "", "c", "x" * 200_000])
    assert done.process.stdout == f"[0] a\n[0] b\n[2] c\n[3] {'x' * 200_000}\n"


def test_a_call_that_fails_is_repeated(tmp_path: Path) -> None:
    def count(path: str) -> int:
        with open(path, "a") as file:
            file.write("x")
        size = os.path.getsize(path)
        if size == 1:
            raise OSError("not yet")
        return size if size == 3 else os._exit(1)

    assert run(tmp_path, count, [str(tmp_path / "tries")], retries=2).results == [3]


def test_a_retry_gets_the_original_item_and_each_call_the_original_directory(
    tmp_path: Path,
) -> None:
    def double(item: list[int]) -> tuple[int, str]:
        item[0] *= 2
        os.mkdir(f"tried-{item[0]}") if not os.path.exists(f"tried-{item[0]}") else item.append(0)
        directory = os.getcwd()
        os.chdir("/")
        return item[0] + item[1], directory

    results = run(tmp_path, double, [[1], [5, 0]], retries=1).results
    assert results == [(2, str(tmp_path)), (10, str(tmp_path))]


def test_shared_data_is_sent_once(tmp_path: Path) -> None:
    shared = [random.Random(0).randbytes(500_000)]
    data = pack_calls(
        lambda item: item[0] is shared and item[1],
        [(shared, n) for n in range(50)],
        25,
        NO_PROJECT,
        sends_code=False,
    )
    assert len(data) < 700_000
    (tmp_path / ARCHIVE).write_bytes(data)
    assert run_archive(tmp_path, 3).results == [3, 28]


def test_without_a_project_modules_stay_as_they_were_submitted(tmp_path: Path) -> None:
    modules = {
        "mine.py": "import spaced.inner.part\ndef double(n): from late.sub import N; return N * n",
        "spaced/inner/part.py": "",
        "late/__init__.py": "",
        "late/sub.py": "N = 2",
    }
    write_files(tmp_path / "home", modules)
    (tmp_path / "home" / "script.py").write_text(
        "import mine, multiprocessing, sys; from trimast.jobs.calls.payload import pack_calls\n"
        "def inner(n): return mine.double(n), mine.__file__\n"
        "def outer(n):\n"
        "    with multiprocessing.Pool(1) as p: return p.apply(inner, [n])\n"
        "from trimast.jobs.environments.workers import WorkerSetup\n"
        f"sys.stdout.buffer.write(pack_calls(outer, [4], 1, {NO_PROJECT!r}))"
    )
    data = subprocess.check_output([sys.executable, tmp_path / "home" / "script.py"])
    (tmp_path / ARCHIVE).write_bytes(data)
    expected = [(8, f"{tmp_path}/home/mine.py")]
    write_files(tmp_path / "home", dict.fromkeys(modules, "raise RuntimeError('edited')"))
    assert run_archive(tmp_path).results == expected
    shutil.rmtree(tmp_path / "home")
    assert run_archive(tmp_path).results == expected


def test_an_edited_package_keeps_the_modules_that_were_not_sent(tmp_path: Path) -> None:
    files = {
        "sandbox/lab/__init__.py": "from lab.generated import N",
        "project/lab/__init__.py": "N = 'edited'",
        "project/lab/generated.py": "N = 2",
    }
    write_files(tmp_path, files)
    setup = WorkerSetup([sys.executable], {}, (".",), str(tmp_path / "project"))
    data = pack_calls(lambda name: importlib.import_module(name).N, ["lab"], 1, setup)
    (tmp_path / "sandbox" / ARCHIVE).write_bytes(data)
    assert run_archive(tmp_path / "sandbox").results == [2]


def test_a_shared_project_is_used_only_where_it_is_as_submitted(tmp_path: Path) -> None:
    project = tmp_path / "project"
    sandbox = tmp_path / "sandbox"
    files = ["calls/__init__.py", "src/plain.py", "src/spaced/part.py", "src/edited/__init__.py"]
    write_files(project, dict.fromkeys([*files, "src/edited/data.txt"], ""))
    shutil.copytree(project, sandbox)
    (project / "calls/ignored.bin").touch()
    (project / "src/edited/data.txt").write_text("another version")
    setup = WorkerSetup([sys.executable], {}, ("src", "."), str(project))
    modules = ["calls", "plain", "spaced.part", "edited"]
    data = pack_calls(lambda name: importlib.import_module(name).__file__, modules, 1, setup)
    (sandbox / ARCHIVE).write_bytes(data)
    copies = [str(sandbox / name) for name in files]
    originals = [str(project / name) for name in files]
    assert run_archive(sandbox).results == [*originals[:3], copies[3]]
    assert run_archive(sandbox, TRIMAST_PYTHON=sys.executable).results == copies
    shutil.rmtree(project)
    assert run_archive(sandbox).results == copies


def test_the_calls_of_an_instance_share_one_copy_of_the_function(tmp_path: Path) -> None:
    loaded: dict[str, int] = {}
    assert run(tmp_path, lambda item: loaded.setdefault("model", item), [1, 2]).results == [1, 1]


@pytest.mark.parametrize("waves", [1, 4])
@pytest.mark.parametrize(("total", "count"), [(1, 1), (8, 8), (9, 7), (100, 8), (1001, 334)])
def test_each_item_belongs_to_one_instance(total: int, count: int, waves: int) -> None:
    parts = [indexes_of(total, count, number, waves) for number in range(count)]
    assert sorted(index for part in parts for index in part) == list(range(total))
    assert 1 <= min(map(len, parts)) <= max(map(len, parts)) <= math.ceil(total / count)


def test_large_functions_are_refused_with_the_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(payload, "ARCHIVE_BYTES_MAX", 1000)
    data = os.urandom(1000)
    with pytest.raises(ValueError, match="write large data to a file"):
        pack_calls(lambda _item: data, [1], 1, NO_PROJECT, sends_code=False)
