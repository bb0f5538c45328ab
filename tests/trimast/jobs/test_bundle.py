"""Files that jobs bring along."""

import io
import os
import tarfile
from pathlib import Path

import pytest

from tests.harness.clients.upload_sink import UploadSink
from trimast.jobs import bundle as job_bundle


@pytest.fixture(autouse=True)
def _some_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "here" / "data").mkdir(parents=True)
    (tmp_path / "here" / "run.py").write_text("run")
    (tmp_path / "here" / "data" / "a").write_text("a")
    (tmp_path / "other").write_text("other")
    monkeypatch.chdir(tmp_path / "here")


def bundle_of_job(fields: dict[str, object]) -> bytes:
    sink = UploadSink()
    (uri,) = sink.upload_job(fields)
    assert uri["output_file"] == "files.tar.gz"
    return sink.stored[uri["value"]]


def bundle(paths: list[str | Path]) -> bytes:
    return bundle_of_job({"files": paths})


def names_in(archive: bytes) -> list[str]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return sorted(tar.getnames())


def test_files_keep_their_place_in_the_current_directory() -> None:
    expected = ["data", "data/a", "other", "run.py"]
    assert names_in(bundle(["run.py", "data/", "../other"])) == expected
    assert names_in(bundle([".", "data/a", "../other"])) == expected


def test_unchanged_files_make_equal_bundles() -> None:
    before = bundle(["run.py", "data"])
    assert bundle(["data", "run.py"]) == before
    os.utime("run.py", (0, 0))
    assert bundle(["data", "run.py"]) != before


def test_missing_and_large_files_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ValueError, match=r"files: .*nothing: No such file"):
        bundle(["nothing"])
    monkeypatch.setattr(job_bundle, "_UNCHECKED_BYTES_MAX", 3)
    monkeypatch.setattr("trimast.jobs.upload_archives.ARCHIVE_BYTES", 3)
    with pytest.raises(ValueError, match=r"the largest are run.py \(0.0 MiB\), data .*--exclude"):
        bundle(["."])
    monkeypatch.setattr(job_bundle, "ENTRIES_MAX", 1)
    with pytest.raises(ValueError, match="more than 1, most of them in data"):
        bundle(["."])


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"files": ["../other", "other"]}, "would both be 'other'"),
        ({"files": ["data/a", "../data"]}, "would both be 'data'"),
        ({"files": ["stdout"]}, "the task's own stdout"),
        ({"files": ["stderr.rotated.1"]}, "the task's own stderr.rotated.1"),
        ({"files": ["hostfile"], "gang": True}, "the gang's hosts"),
        ({"files": "run.py", "uris": ["https://host/run.py"]}, "uri 'https://host/run.py'"),
        ({"files": "data/a", "uris": ["/data"]}, "uri '/data'"),
        ({"files": "run.py", "uris": [{"value": "/b", "output_file": "run.py/b"}]}, "uri '/b'"),
    ],
)
def test_names_that_collide_are_refused(fields: dict[str, object], error: str) -> None:
    for name in ("other", "../data", "stdout", "stderr.rotated.1", "hostfile"):
        Path(name).touch()
    with pytest.raises(ValueError, match=error):
        bundle_of_job(fields)


@pytest.mark.parametrize(
    ("pattern", "left"),
    [
        ("data/", "run.py"),
        ("./data/a", "data run.py"),
        ("a", "data run.py"),
        ("*.py", "data data/a"),
    ],
)
def test_names_and_paths_can_be_excluded(pattern: str, left: str) -> None:
    assert names_in(bundle_of_job({"files": ".", "exclude": pattern})) == left.split()


def test_links_that_cannot_be_followed_are_kept_or_named(caplog: pytest.LogCaptureFixture) -> None:
    for name, target in {"file": "../../other", "loop": "..", "new": "b", "away": "/no/x"}.items():
        os.symlink(target, f"data/{name}")
    os.mkfifo("data/pipe")
    with tarfile.open(fileobj=io.BytesIO(bundle(["."]))) as tar:
        sent = {each.name: each.linkname or each.size for each in tar if "/" in each.name}
    assert sent == {"data/a": 1, "data/file": 5, "data/loop": "..", "data/new": "b"}
    assert [message.split()[1] for message in caplog.messages] == ["data/away", "data/pipe"]
