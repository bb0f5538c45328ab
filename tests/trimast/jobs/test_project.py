"""The files of a project, and their archives."""

import io
import os
import subprocess
from contextlib import closing
from itertools import count
from pathlib import Path
from unittest.mock import Mock, call

import pytest

from tests.harness.clients.python_projects import write_files
from tests.harness.clients.upload_sink import UploadSink
from trimast.agent.sandbox.fetcher.archives import unpack
from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchRules
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.jobs import progress, project_files, upload_archives
from trimast.jobs.bundle import select_files
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.sources import choose_for_command
from trimast.jobs.plan import make_plan
from trimast.jobs.project import find_project_root
from trimast.jobs.request import parse_job
from trimast.model.command import ArchiveKind


@pytest.fixture(autouse=True)
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / ".cache"))
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return tmp_path / "project"


def write(names: str, text: str = "x") -> None:
    write_files(Path(), dict.fromkeys(names.split(), text))


def send(root: Path, **fields: object) -> dict[str, str]:
    return UploadSink().send({"project": str(root), **fields})


def test_the_root_has_the_lock_and_is_never_the_home_directory(root: Path) -> None:
    write("../uv.lock member/src/main.py")
    script = root / "member/src/main.py"
    assert find_project_root(script) is None
    write("member/pyproject.toml")
    assert find_project_root(script) == root / "member"
    write("uv.lock")
    assert find_project_root(script) == root
    write("member/.git/HEAD")
    assert find_project_root(script) == root / "member"


@pytest.mark.parametrize(
    ("outer", "inner"),
    [
        ("*.log", "!deep"),
        ("*.log /a.py", "!b.log"),
        ("* !*/ !*.py", ""),
        ("data/** !data/keep", "deep/"),
        ("data/ !data/keep keep/", "/c.log"),
        ("data/* !data/keep src/**/*.log", "#b.py [ \\"),
        ("**/deep/* [ab].p?", "** !b.log"),
    ],
)
def test_ignored_files_are_those_of_git(root: Path, outer: str, inner: str) -> None:
    write("a.py a.log data/keep data/raw/x src/a.py src/b.py src/b.log src/keep src/deep/c.log")
    write(".gitignore", "\n".join(outer.split()))
    write("src/.gitignore", "\n".join(inner.split()))
    subprocess.run(["git", "init", "--quiet", "--template="], check=True)
    write(".git/info/exclude", "a.log")
    for project in (root, root / "src"):
        command = ["git", "ls-files", "--others", "--exclude-standard"]
        listed = subprocess.check_output(command, cwd=project, text=True)
        assert set(send(project)) == set(listed.split())


def test_credentials_and_environments_are_sent_only_by_name(root: Path) -> None:
    write("main.py .env sub/.env.local tls.key id_rsa .aws/config env/pyvenv.cfg env/lib.py")
    write("login/key.pem login/masters.json __pycache__/main.pyc notes.txt")
    write("prod.env client.p12 .kube/config")
    assert set(send(root, exclude="*.txt")) == {"main.py"}
    os.chdir("sub")
    sent = send(root, files=[".env.local", "../main.py"])
    assert set(sent) == {"main.py", "notes.txt", "sub/.env.local"}


def test_links_are_followed_only_by_name(root: Path) -> None:
    write("../outside v1/.env")
    os.symlink("../outside", "away")
    os.symlink(root / "v1", "latest")
    assert send(root) == {"latest": "-> v1"}
    sent = send(root, files=["away", "latest/.env"])
    assert sent == {"away": "x", "latest": "-> v1", "v1/.env": "x"}
    write("v1/model")
    assert send(root, files=["latest"]) == {"latest/model": "x", "v1/model": "x"}


@pytest.mark.parametrize("name", ["stdout", "other", "other/below", "fetched"])
def test_only_an_implicit_project_gives_way_to_other_files(root: Path, name: str) -> None:
    write(name)
    write("../other", "named")
    fields = {"project": str(root), "files": "../other", "uris": ["/fetched"]}
    assert UploadSink().send(fields, is_implicit=True) == {"other": "named"}
    with pytest.raises(BadDescription, match=r"project: .* collides with"):
        UploadSink().send(fields)


@pytest.mark.parametrize("limit", ["IMPLICIT_BYTES_MAX", "IMPLICIT_ENTRIES_MAX"])
def test_a_large_implicit_project_is_refused_except_for_engines(
    root: Path, limit: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(project_files, limit, 2)
    write("data/1 data/2 src/package/main.py")
    fields = {"project": str(root)}
    with pytest.raises(BadDescription, match=r"has more than .* data.*--project none"):
        UploadSink().send(fields, is_implicit=True)
    for _ in range(2):
        sent = UploadSink().send(fields, is_implicit=True, is_engine=True)
        assert set(sent) == {"src/package/main.py"}
    assert caplog.text.count("project=") == 1
    assert len(send(root)) == 3


def test_of_the_home_directory_an_engine_sends_only_python_files(root: Path) -> None:
    write("../main.py ../diary.txt ../.config/settings.py")
    sent = UploadSink().send({"project": str(root.parent)}, is_implicit=True, is_engine=True)
    assert set(sent) == {"main.py"}


def test_an_engine_that_starts_above_its_project_keeps_the_paths_of_files(root: Path) -> None:
    write("inner/data")
    fields = {"project": str(root / "inner"), "files": "inner/data"}
    assert "inner/data" in UploadSink().send(fields, is_implicit=True, is_engine=True)


def test_an_edit_sends_one_archive(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upload_archives, "ARCHIVE_BYTES", 10_000)
    write(" ".join(f"src/{number}.py" for number in range(30)))
    write("model", "x" * 20_000)
    sink = UploadSink()
    before = sink.send({"project": str(root)})
    stored = len(sink.stored)
    assert stored > 5
    write("src/7.py src/__pycache__/7.pyc", "edited")
    assert sink.send({"project": str(root)}) == before | {"src/7.py": "edited"}
    assert len(sink.stored) == stored + 1


def test_the_number_of_archives_is_bounded() -> None:
    write("file")
    entry = upload_archives.LocalFile.from_stat("", "file", os.stat("file"))
    entries = [entry._replace(name=str(number), size=2**30) for number in range(1_000)]
    divided = upload_archives.divide(entries)
    assert len(divided) == 128
    assert sorted(entry for part in divided for entry in part) == sorted(entries)


@pytest.mark.parametrize("mtime_s", [1_800_000_000.25, 1_800_000_000.0, 0.5, -1.5, 2.0**33 + 0.75])
def test_an_archive_keeps_names_and_fractions_of_times(root: Path, mtime_s: float) -> None:
    names = ["plain", "日本語", "long" * 60]
    write(" ".join(names))
    for name in names:
        os.utime(name, (mtime_s, mtime_s))
    entries = [upload_archives.LocalFile.from_stat(name, name, os.stat(name)) for name in names]
    prepared = upload_archives.prepare_archive(entries, lambda _size: None, may_recall=False)
    archive = root.parent / "a.tar"
    archive.write_bytes(b"".join(prepared.upload.read()))
    sandbox = root.parent / "sandbox"
    sandbox.mkdir()
    with archive.open("rb") as file, closing(SandboxTree(sandbox, None)) as tree:
        unpack(file.fileno(), ArchiveKind.TAR, "a", tree, rules=FetchRules(), stop=StopFlag())
    unpacked = {path.name: path.stat().st_mtime for path in sandbox.iterdir()}
    assert unpacked == dict.fromkeys(names, mtime_s)


def test_a_submission_walks_its_project_once(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write("main.py")
    scandir = Mock(wraps=os.scandir)
    monkeypatch.setattr(os, "scandir", scandir)
    job = parse_job({"project": str(root), "command": ["true"]}, is_local=False)
    make_plan(job, choose_for_command(job))
    assert scandir.call_args_list.count(call(str(root))) == 1


def test_only_a_changed_file_is_read_again(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upload_archives, "REMEMBERED_BYTES_MIN", 0)
    write("model", "old")
    fields = {"project": str(root)}
    sink = UploadSink()
    monkeypatch.setattr(upload_archives, "SETTLED_NS", 10**12)
    uris = sink.upload_job(fields)
    assert not (root.parent / ".cache").exists()
    monkeypatch.setattr(upload_archives, "SETTLED_NS", 0)
    sink.upload_job(fields)
    with monkeypatch.context() as patch:
        patch.delattr(upload_archives, "_read_file")
        assert sink.upload_job(fields) == uris
    write("draft", "new")
    os.utime("draft", ns=(0, os.stat("model").st_mtime_ns))
    os.replace("draft", "model")
    assert sink.send(fields) == {"model": "new"}


def test_files_may_grow_or_vanish_during_an_upload_but_not_keep_changing(root: Path) -> None:
    write("log temporary")
    fields = {"project": str(root)}
    sink = UploadSink()
    sink.before_upload = lambda: write("log", Path("log").read_text() + "x")
    assert sink.send(fields)["log"] == "x"
    sink.before_upload = lambda: Path("temporary").unlink(missing_ok=True)
    assert sink.send(fields) == {"log": "xx"}
    numbers = count()
    sink.stored.clear()
    sink.before_upload = lambda: write("log", str(next(numbers)))
    with pytest.raises(BadDescription, match=r"changed while it was read, probably .*/log"):
        sink.send(fields)


@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_terminal_shows_the_progress(
    root: Path, monkeypatch: pytest.MonkeyPatch, is_terminal: bool
) -> None:
    stderr = io.StringIO()
    monkeypatch.setattr(stderr, "isatty", lambda: is_terminal)
    monkeypatch.setattr("sys.stderr", stderr)
    monkeypatch.setattr(progress, "DELAY_S", 0)
    write("file")
    send(root)
    assert ("uploading " in stderr.getvalue()) == is_terminal


def test_a_map_gets_no_outcomes_of_an_earlier_one(root: Path) -> None:
    write("results.0 results.csv call-counts")
    entries = select_files(parse_job({"calls": 1}), root).entries
    assert [entry.name for entry in entries] == ["results.csv"]
