"""A task that reads a placeholder is killed, and one that only writes to it is not."""

import errno
import json
import os
import shlex
import subprocess
import sys
import threading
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
from trimast.agent.runtime.node_files import STATE, NodeFiles, Receiver
from trimast.agent.sandbox.contents import Contents, FileKind, record_input
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.output_files import read_results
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
    assert list(read_results(sandbox, "d/a", threading.Lock())) == []
    assert judge(watch, sandbox, "mv d old; echo 1 > old/b") is None
    kinds = [Contents(()).kind_of(path, (sandbox / path).stat()) for path in ("old/a", "old/b")]
    assert kinds == [FileKind.INPUT, FileKind.RESULT]


@pytest.mark.parametrize(
    ("script", "peer_script"),
    [
        ("chmod -R g+w .", "true"),
        ("chmod -R g+w .", "chmod -R g+w ."),
        ("mv d old", "true"),
        ("mv d old", "mv d old"),
        ("ln d/a c", "true"),
        ("touch a.db; echo 1 > a.db", "true"),
    ],
)
def test_nodes_exchange_files_without_reading_placeholders(
    watch: PlaceholderWatch, sandbox: Path, tmp_path: Path, script: str, peer_script: str
) -> None:
    peer = tmp_path / "0"
    create(peer, KINDS)
    nodes = [NodeFiles(peer, [1], []), NodeFiles(sandbox, [0], [])]
    for number, path in enumerate((peer, sandbox)):
        (path / STATE).mkdir()
        record_input(path)
        nodes[number].begin(is_first=not number)
        watch.begin(launch_id(path.name), str(path))
    subprocess.run(["bash", "-ec", script], cwd=sandbox, check=True)
    subprocess.run(["bash", "-ec", peer_script], cwd=peer, check=True)
    for source, target in ((1, 0), (0, 1)):
        nodes[source].scan()
        receiver = Receiver(nodes[target], source)
        receiver.feed(b"".join(nodes[source].pack(target)))
        receiver.finish()
    assert list(watch.read_events()) == []
    assert describe_files(peer) == describe_files(sandbox)
    (peer / "app").read_bytes()
    assert [read.path for _, read in watch.read_events()] == ["app"]


def describe_files(root: Path) -> dict[Path, tuple[int, int]]:
    files = (path for path in root.rglob("*") if path.is_file())
    return {path.relative_to(root): (path.stat().st_mode, path.stat().st_size) for path in files}


def test_a_placeholder_replaces_nothing_and_follows_no_link(sandbox: Path, tmp_path: Path) -> None:
    (sandbox / "built").write_text("1")
    (sandbox / "volume").symlink_to(tmp_path)
    create(sandbox, dict.fromkeys(("built", "built/a", "volume/a", "../a"), "file"))
    assert (sandbox / "built").read_text() == "1"
    assert not (tmp_path / "a").exists()
    assert not (sandbox / PLACEHOLDER_LIST).exists()
    with pytest.raises(FetchFailed, match="not a list"):
        create(sandbox, {"a": "unknown"})
