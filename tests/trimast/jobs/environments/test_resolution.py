"""The real uv turns each kind of source into pins and wheels."""

import io
import os
import shutil
import subprocess
import sys
import time
import zipfile
from importlib.metadata import requires, version
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.harness.clients.python_projects import (
    a_pyproject,
    a_script,
    list_packages,
    publish,
    read_tar,
    run_uv,
    unpack,
    write_files,
)
from tests.harness.line_counter import count_calls
from trimast.jobs.description import BadDescription
from trimast.jobs.environments import archives
from trimast.jobs.environments.archives import Archive, obtain_archive
from trimast.jobs.environments.inputs import OWN_PYTHON, Request
from trimast.jobs.environments.python_versions import choose_python, intersect
from trimast.net.client.uploads import Upload

OF_PROJECT = ["alpha==1.0", "beta==1.0", "wheels/lab"]


def obtain(*requirements: str) -> Archive:
    """Return the archive that a new process would get for the current project."""
    archives._in_use.clear()
    return obtain_archive(Request(requirements, Path.cwd()))


def test_a_lock_needs_no_index_and_an_edit_no_new_environment(project: Path) -> None:
    run_uv("lock")
    shutil.rmtree("../index")
    archive = obtain("uv.lock")
    assert list_packages(read_tar(archive)) == OF_PROJECT
    assert (archive.python, archive.import_paths) == (">=3.11", ["src"])
    assert b"--hash=sha256:" in read_tar(archive)

    write_files(project, {"src/lab/__init__.py": "EDITED = True"})
    shutil.rmtree("../cache/trimast")
    assert obtain("uv.lock").digest == archive.digest

    write_files(project, {".python-version": "3.12.4\n"})
    assert obtain("uv.lock").python == "3.12"

    write_files(project, {"pyproject.toml": a_pyproject("lab", "alpha>1")})
    with pytest.raises(BadDescription, match="run: uv lock"):
        obtain("uv.lock")


def test_a_conflict_has_the_explanation_of_uv() -> None:
    with pytest.raises(BadDescription, match="you require beta>=2"):
        obtain("alpha", "beta>=2")


@pytest.mark.parametrize("entry", ["missing.txt", "numpy pandas", "--no-index", "tools/train.py"])
def test_an_invalid_entry_is_named(entry: str) -> None:
    with pytest.raises(BadDescription, match=entry):
        obtain(entry)


def test_versions_of_python_are_combined() -> None:
    assert intersect(["3.12", "", ">=3.10"]) == "3.12"
    assert intersect(["==3.11.*", ">=3.9"]) == "3.11"
    assert intersect([">=3.9,<4", ">=3.11"]) == "<4,>=3.11"
    assert intersect([">=3.11,<3.11.4"]) == "<3.11.4,>=3.11"
    assert choose_python(">=3.8", "3.9") == "3.9"
    assert choose_python(">=3.12.3", "3.11") == "3.12.3"
    assert choose_python("<3.11", "3.12") == "3.10"
    with pytest.raises(BadDescription, match="no supported version"):
        intersect(["3.11", ">=3.12"])


def test_choosing_python_for_a_further_package_compares_no_versions() -> None:
    choose_python("3.11", "3.11")
    assert count_calls(lambda: choose_python("3.11", "3.11")).total() < 10


@pytest.mark.long
def test_versions_are_kept_until_an_input_changes(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first_tar = read_tar(obtain("inline.py"))
    assert list_packages(first_tar) == ["beta==2.0"]
    publish(project.parent / "index", "beta", "3.0")
    write_files(project, {"inline.py": a_script("beta") + "edited = True"})
    assert read_tar(obtain("inline.py")) == first_tar

    [entry] = Path("../cache/trimast/environments").iterdir()
    os.truncate(entry, entry.stat().st_size - 1)
    monkeypatch.setattr(archives, "LIFETIME_S", -1)
    assert list_packages(read_tar(obtain("inline.py"))) == ["beta==3.0"]
    publish(project.parent / "index", "beta", "4.0")
    assert list_packages(read_tar(obtain("inline.py"))) == ["beta==4.0"]


@pytest.mark.long
def test_a_requirements_file_may_include_others_and_local_packages(project: Path) -> None:
    wheel = publish(project / "my wheels", "gamma", "1.0")
    write_files(project, {"base.txt": "-r more.txt", "more.txt": "beta"})
    assert list_packages(read_tar(obtain("base.txt"))) == ["beta==2.0"]
    write_files(project, {"more.txt": f"-e .\ngamma @ {wheel.as_uri()}"})
    assert set(list_packages(read_tar(obtain("base.txt")))) == {*OF_PROJECT, "wheels/gamma"}
    assert list_packages(read_tar(obtain(str(wheel)))) == ["wheels/gamma"]


@pytest.mark.long
def test_an_added_package_keeps_the_locked_versions(project: Path) -> None:
    run_uv("lock")
    publish(project.parent / "index", "beta", "1.5")
    publish(project.parent / "index", "gamma", "1.0", "beta")
    assert set(list_packages(read_tar(obtain("uv.lock", "gamma")))) == {*OF_PROJECT, "gamma==1.0"}


@pytest.mark.long
@pytest.mark.parametrize("is_locked", [False, True])
def test_a_member_of_a_workspace_gets_its_local_dependencies(
    project: Path, is_locked: bool
) -> None:
    sources = '[tool.uv.sources]\nlab = {workspace = true}\nfar = {path = "../../far"}\n'
    files = {
        "pyproject.toml": a_pyproject("lab", "alpha") + '[tool.uv.workspace]\nmembers = ["app"]',
        "app/pyproject.toml": a_pyproject("app", "lab", "far") + sources,
        "app/src/app/__init__.py": "",
        "../far/pyproject.toml": a_pyproject("far"),
        "../far/src/far/__init__.py": "",
    }
    write_files(project, files)
    if is_locked:
        run_uv("lock")
    archive = obtain("app/pyproject.toml")
    assert set(list_packages(read_tar(archive))) == {*OF_PROJECT, "wheels/app", "wheels/far"}
    assert sorted(archive.import_paths) == ["app/src", "src"]
    write_files(project, {"../far/src/far/__init__.py": "EDITED = True"})
    assert obtain("app/pyproject.toml").digest != archive.digest


def test_the_vendored_copies_of_a_package_do_not_count_as_installed(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = project.parent / "site-packages"
    vendored = site / "host/_vendor"
    run_uv("pip", "install", "--target", site, "beta==1.0")
    run_uv("pip", "install", "--target", vendored, "--no-deps", "alpha")
    write_files(site, {"host/__init__.py": ""})
    with monkeypatch.context() as patch:
        patch.setattr(sys, "path", [str(site), str(vendored), os.path.dirname(os.__file__)])
        archive = obtain("current")
    assert list_packages(read_tar(archive)) == ["beta==1.0"]


@pytest.mark.long
def test_installed_packages_can_be_installed_again(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    wheel = publish(project / "wheels", "gamma", "7.0")
    site = project.parent / "site"
    run_uv("pip", "install", "--target", site, "-e", ".", wheel)
    wheel.unlink()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "path", [str(site), os.path.dirname(os.__file__)])
        archive = obtain("current")
    assert set(list_packages(read_tar(archive))) == {*OF_PROJECT, "wheels/gamma"}

    for name, data in unpack(read_tar(archive)).items():
        Path(name).write_bytes(data)
    wheels = Path("wheels").glob("*.whl")
    run_uv("pip", "install", "--target", "copy", "--no-deps", "-r", "requirements.txt", *wheels)
    output = subprocess.check_output(["copy/bin/lab-tool"], env={"PYTHONPATH": "src:copy"})
    assert output == b"beta 1.0\n"
    assert "7.0" in Path("copy/gamma.py").read_text()


@pytest.mark.long
def test_workers_get_the_cloudpickle_and_the_trimast_of_their_caller(project: Path) -> None:
    publish(project.parent / "index", "cloudpickle", "0.1")
    request = Request(("cloudpickle", "beta"), python=OWN_PYTHON, needs=("cloudpickle",))
    archive = obtain_archive(request)
    packages = list_packages(read_tar(archive))
    assert {"wheels/cloudpickle", "wheels/yarl"} < set(packages)  # The index lacks them.
    assert "cloudpickle==0.1" not in packages
    assert archive.python == OWN_PYTHON
    [wheel] = (data for name, data in unpack(read_tar(archive)).items() if "/trimast-" in name)
    with zipfile.ZipFile(io.BytesIO(wheel)) as files:
        assert "trimast/master/config.py" in files.namelist()
        assert "hydra_plugins/trimast_launcher/__init__.py" in files.namelist()


@pytest.mark.long
def test_no_index_is_asked_for_trimast(project: Path) -> None:
    for requirement in map(Requirement, requires("trimast") or ()):
        if requirement.marker is None:
            publish(project.parent / "index", requirement.name, version(requirement.name))
    assert "wheels/trimast" in list_packages(read_tar(obtain("trimast")))
    wheel = publish(project / "wheels", "trimast", "0.1")
    assert "wheels/trimast" in list_packages(read_tar(obtain(str(wheel))))


@pytest.mark.long
@pytest.mark.parametrize("line", ["-r\tmore.txt", "-r my pins.txt # all", "--requirement=${PINS}"])
def test_an_edit_of_an_included_file_is_noticed(
    project: Path, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    monkeypatch.setenv("PINS", "more.txt")
    for pin in ("beta==1.0", "beta==2.0"):
        write_files(project, {"base.txt": line, "more.txt": pin, "my pins.txt": pin})
        assert list_packages(read_tar(obtain("base.txt"))) == [pin]


@pytest.mark.long
@pytest.mark.parametrize(
    ("file", "text"), [("pip.conf", "[global]\nindex-url = {}"), ("uv.toml", 'index-url = "{}"')]
)
def test_another_index_is_asked_at_once(
    project: Path, monkeypatch: pytest.MonkeyPatch, file: str, text: str
) -> None:
    monkeypatch.setenv("PIP_CONFIG_FILE", str(project / "pip.conf"))
    monkeypatch.setenv("UV_CONFIG_FILE", str(project / "uv.toml"))
    monkeypatch.delenv("UV_DEFAULT_INDEX")
    (project / "uv.toml").touch()
    for build in ("cpu", "cu128"):
        publish(project / build, "gamma", f"1.0+{build}")
        write_files(project, {file: text.format((project / build).as_uri())})
        assert list_packages(read_tar(obtain("gamma"))) == [f"gamma==1.0+{build}"]


@pytest.mark.long
def test_a_wheel_depends_on_its_files_but_not_on_logs(project: Path) -> None:
    far = project.parent / "far"
    files = {"pyproject.toml": a_pyproject("far"), "setup.py": "", "src/far/__init__.py": ""}
    write_files(far, files)
    archive = obtain("../far")
    write_files(far, {"logs/1.out": ""})
    assert archive.is_current()

    (far / "setup.py").unlink()
    settings = a_pyproject("far") + '[tool.uv.build-backend]\ndata = {data = "assets"}'
    write_files(far, {"pyproject.toml": settings, "assets/table": "old"})
    archive = obtain("../far")
    write_files(far, {"assets/table": "newer"})
    assert not archive.is_current()


@pytest.mark.long
def test_a_stale_lock_is_refused(project: Path) -> None:
    def settings(*dependencies: str) -> str:
        return a_pyproject("lab", "far", *dependencies) + (
            '[project.optional-dependencies]\nmore = ["gamma"]\n'
            '[dependency-groups]\nDev = ["beta", {include-group = "docs"}]\ndocs = []\n'
            '[tool.uv.sources]\nfar = {path = "far"}\n'
        )

    publish(project.parent / "index", "gamma", "1.0")
    locked = {"pyproject.toml": settings("Alpha"), "far/pyproject.toml": a_pyproject("far")}
    write_files(project, {**locked, "far/src/far/__init__.py": ""})
    run_uv("lock")
    obtain("uv.lock")
    edits = [
        {"pyproject.toml": settings("alpha", "gamma")},
        {"pyproject.toml": settings("alpha[fast]")},
        {"pyproject.toml": settings("alpha @ https://example.com/alpha-2.tar.gz")},
        {"pyproject.toml": settings("alpha").replace("docs = []", 'docs = ["gamma"]')},
        {"far/pyproject.toml": a_pyproject("far", "gamma")},
    ]
    for edit in edits:
        write_files(project, locked | edit)
        with pytest.raises(BadDescription, match="run: uv lock"):
            obtain("uv.lock")


@pytest.mark.long
@pytest.mark.parametrize("has_source", [False, True])
def test_a_lock_of_another_git_revision_is_refused(project: Path, has_source: bool) -> None:
    far = project.parent / "far"
    write_files(far, {"pyproject.toml": a_pyproject("far"), "src/far/__init__.py": ""})
    git = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com"]
    for command in ("init", "add .", "commit -m first", "tag release/1"):
        subprocess.run([*git, *command.split()], cwd=far, check=True)
    settings = a_pyproject("lab", f"far @ git+{far.as_uri()}@release/1")
    if has_source:
        source = f'[tool.uv.sources.far]\ngit = "{far.as_uri()}"\ntag = "release/1"'
        settings = a_pyproject("lab", "far") + source
    write_files(project, {"pyproject.toml": settings})
    run_uv("lock")
    assert "wheels/far" in list_packages(read_tar(obtain("uv.lock")))
    write_files(project, {"pyproject.toml": settings.replace("release/1", "release/2")})
    with pytest.raises(BadDescription, match="run: uv lock"):
        obtain("uv.lock")


@pytest.mark.parametrize(("lifetimes", "is_current"), [(-0.5, False), (0.5, True), (1.5, False)])
def test_an_archive_expires_whichever_way_the_clock_moves(
    lifetimes: float, is_current: bool
) -> None:
    expires_at_s = time.time() + lifetimes * archives.LIFETIME_S
    archive = archives.Archive(
        Upload.from_bytes(b""),
        "",
        [],
        b"",
        generated_paths=[],
        fingerprints=[],
        expires_at_s=expires_at_s,
        packages=[],
        is_locked=False,
        is_conda=False,
        files=None,
        warnings=[],
    )
    assert archive.is_current() is is_current
