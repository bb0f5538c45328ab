"""A task that reads a placeholder is killed, and one that only writes to it is not."""

import errno
import json
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.agent.one_agent import KEY
from tests.harness.agent.packs import create_reader
from tests.harness.launcher.rig import launch_id
from trimast.agent.launcher import placeholders
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.placeholders import PlaceholderWatch
from trimast.agent.packs.files import SandboxPath, open_file
from trimast.agent.packs.reader import Run
from trimast.agent.sandbox.contents import Contents, FileKind
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.placeholders import create_placeholders
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord
from trimast.model.jobs.sandbox_paths import PLACEHOLDER_LIST

TASK = launch_id("task")
KINDS = {"d/a": "file", "d/b": "file", "app": "program", "a.db": "database", "none": "empty"}


def python(code: str) -> str:
    return shlex.join([sys.executable, "-S", "-c", code])


def create(sandbox: Path, kinds: dict[str, str]) -> None:
    sandbox.mkdir(exist_ok=True)
    (sandbox / PLACEHOLDER_LIST).write_text(json.dumps([["d", "remedy", list(kinds.items())]]))
    create_placeholders(sandbox, owner=None)


@pytest.fixture
def sandbox(tmp_path: Path) -> Path:
    create(tmp_path / "1", KINDS)
    return tmp_path / "1"


@pytest.fixture
def watch() -> Iterator[PlaceholderWatch]:
    watch = PlaceholderWatch()
    yield watch
    if watch.events != -1:
        os.close(watch.events)


def judge(watch: PlaceholderWatch, sandbox: Path, script: str) -> str | None:
    """Run a script, and return the first placeholder that it has read."""
    subprocess.run(["bash", "-c", script], cwd=sandbox, capture_output=True, check=False)
    reads = [read for _, read in watch.read_events()] + [watch.end(Launch(TASK))]
    return None if reads[0] is None else reads[0].path


READERS = {
    "cat d/* | wc -l": "d/a",
    "source d/b; echo ${STEPS:-10}": "d/b",
    "mv d/a c; cat c": "d/a",
    "ln -s d/a c; cat c": "d/a",
    "chmod -R a+r .; cat d/a": "d/a",
    ": >> d/a; cat d/a": "d/a",
    "./app": "app",
    "n=$(cat d/a); echo $((n + 1)) > d/a": "d/a",
    python("import os; f = open('d/a'); f.read(); os._exit(0)"): "d/a",
    python("open('d/a', 'r+').read()"): "d/a",
    python("import sqlite3; sqlite3.connect('a.db').execute('create table t(x)')"): "a.db",
}
WRITERS = (
    "ls -lR; find . -type f; du -s .; cat none",
    "echo 1 > d/a; cat d/a",
    ": > d/a; cat d/a",
    "echo 1 >> d/a; cat d/a",
    "touch d/a; cat d/a",
    "echo 1 | tee d/a; cp d/a d/b; cat d/b",
    "echo 1 > new; mv new d/a; cat d/a",
    "rm -r d a.db; mkdir d; echo 1 > d/a; cat d/a",
    "echo true > a.sh; printf 'app: a.sh\\n\\tcp a.sh app' > Makefile; make && ./app",
    python("import logging; logging.basicConfig(filename='d/a')"),
)


@pytest.mark.parametrize(("script", "path"), [*READERS.items(), *((w, None) for w in WRITERS)])
def test_a_read_differs_from_a_write(
    watch: PlaceholderWatch, sandbox: Path, script: str, path: str | None
) -> None:
    watch.begin(TASK, str(sandbox))
    assert judge(watch, sandbox, script) == path


@pytest.mark.parametrize(("script", "path"), [("cat d/b", "d/b"), *((w, None) for w in WRITERS)])
def test_without_watches_the_time_of_access_decides(
    watch: PlaceholderWatch,
    sandbox: Path,
    monkeypatch: pytest.MonkeyPatch,
    script: str,
    path: str | None,
) -> None:
    def refuse(*_: object) -> int:
        raise OSError(errno.ENOSPC, "no more watches")

    monkeypatch.setattr(placeholders, "watch_file", refuse)
    watch.begin(TASK, str(sandbox))
    assert judge(watch, sandbox, script) == path


@pytest.mark.parametrize(("last", "path"), [("cat d/b", "d/b"), ("echo 1 > d/b; cat d/b", None)])
def test_an_overflow_neither_hides_a_read_nor_invents_one(
    watch: PlaceholderWatch, sandbox: Path, last: str, path: str | None
) -> None:
    watch.begin(TASK, str(sandbox))
    for _ in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text()) // 2 + 1):
        (sandbox / "d/a").chmod(0o600)
        (sandbox / "app").chmod(0o700)
    assert judge(watch, sandbox, last) == path


def test_a_placeholder_is_no_result_and_the_agent_never_opens_it(
    watch: PlaceholderWatch, sandbox: Path
) -> None:
    watch.begin(TASK, str(sandbox))
    run = Run(KEY, 0, 0, 7, SandboxRecord(KEY, 7, sandbox, ""))
    with pytest.raises(OSError, match="placeholder"):
        open_file(create_reader(Sandboxes(sandbox)), SandboxPath(run, "d/a"))
    assert judge(watch, sandbox, "mv d old; echo 1 > old/b") is None
    kinds = [Contents(()).kind_of(path, (sandbox / path).stat()) for path in ("old/a", "old/b")]
    assert kinds == [FileKind.INPUT, FileKind.RESULT]


def test_a_placeholder_replaces_nothing_and_follows_no_link(sandbox: Path, tmp_path: Path) -> None:
    (sandbox / "built").write_text("1")
    (sandbox / "volume").symlink_to(tmp_path)
    create(sandbox, dict.fromkeys(("built", "built/a", "volume/a", "../a"), "file"))
    assert (sandbox / "built").read_text() == "1"
    assert not (tmp_path / "a").exists()
    assert not (sandbox / PLACEHOLDER_LIST).exists()
    with pytest.raises(FetchFailed, match="not a list"):
        create(sandbox, {"a": "unknown"})
