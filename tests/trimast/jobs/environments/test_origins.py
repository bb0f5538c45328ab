"""Agents get the user's packages, and neither their public namesakes nor the user's credentials."""

import base64
import io
import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from functools import partial
from hashlib import sha256
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest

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
from tests.harness.clients.upload_sink import UploadSink
from trimast.jobs.api import JobApi
from trimast.jobs.description import BadDescription
from trimast.jobs.environments import archives, origins
from trimast.jobs.environments.inputs import Request
from trimast.jobs.environments.resolution import resolve
from trimast.jobs.project_files import warn_once
from trimast.net.client.uploads import ContentChanged, Upload

LOGIN = "ann:hidden"
WHEEL = "beta/beta-1.0-py3-none-any.whl"
INDEX = '[[tool.uv.index]]\nname = "corp"\nurl = "http://{host}/private"\n'
ASSIGNED = INDEX + 'explicit = true\n[tool.uv.sources]\nbeta = {{ index = "corp" }}\n'
LINKS = '[tool.uv]\nfind-links = ["../private/beta"]\n'


class Handler(SimpleHTTPRequestHandler):
    def parse_request(self) -> bool:
        if not super().parse_request():
            return False
        expected = f"Basic {base64.b64encode(LOGIN.encode()).decode()}"
        if self.path.startswith("/mirror") or self.headers["Authorization"] == expected:
            return True
        self.send_response(401)
        self.send_header("WWW-Authenticate", "Basic")
        self.end_headers()
        return False


@pytest.fixture
def host(project: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Serve a patched beta 1.0 at /private, which needs a login, and at /mirror."""
    for index in ("private", "mirror"):
        publish(project.parent / index, "beta", "1.0", "alpha; extra == 'patched'")
    monkeypatch.setenv("UV_INDEX_CORP_USERNAME", "ann")
    monkeypatch.setenv("UV_INDEX_CORP_PASSWORD", "hidden")
    monkeypatch.setenv("LOGIN", LOGIN)
    handler = partial(Handler, directory=str(project.parent))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def pack(*requirements: str) -> bytes:
    return resolve(Request(requirements, Path.cwd())).pack()


def check_sent(archive: bytes) -> None:
    """Check that the patched beta is sent, that downloads have hashes, and that no login leaks."""
    files = unpack(archive)
    for line in files["requirements.txt"].splitlines():
        assert b"--hash=sha256:" in line
        assert not line.startswith(b"beta")
    wheels = b""
    for name in filter(lambda name: name.endswith(".whl"), files):
        with ZipFile(io.BytesIO(files[name])) as wheel:
            wheels += b"".join(map(wheel.read, wheel.namelist()))
    assert b"patched" in wheels
    assert b"hidden" not in archive + wheels


def declare(settings: str) -> None:
    Path("pyproject.toml").write_text(a_pyproject("lab", "alpha", "beta") + settings)


@pytest.mark.parametrize("settings", [INDEX, ASSIGNED, LINKS], ids=["extra", "assigned", "links"])
def test_a_private_package_of_a_project_is_sent(host: str, settings: str) -> None:
    declare(settings.format(host=host))
    check_sent(pack("pyproject.toml"))
    run_uv("lock")
    check_sent(pack("uv.lock", "alpha"))
    lock = Path("uv.lock")
    lock.write_text(re.sub(r', hash = "[^"]*"', "", lock.read_text()))
    check_sent(pack("uv.lock"))


@pytest.mark.parametrize(
    "text",
    [
        "--extra-index-url http://${LOGIN}@HOST/private\nalpha",
        "--find-links http://${LOGIN}@HOST/private/beta/\n--no-index\nbeta",
        "beta @ http://${LOGIN}@HOST/private/" + WHEEL,
        f"beta @ http://HOST/mirror/{WHEEL}?token=hidden",
    ],
)
def test_a_private_package_of_a_requirements_file_is_sent(host: str, text: str) -> None:
    Path("pyproject.toml").unlink()
    Path("requirements.txt").write_text(text.replace("HOST", host))
    check_sent(pack("requirements.txt"))


@pytest.mark.parametrize("login", ["", f"{LOGIN}@"])
def test_a_default_index_may_be_private(
    host: str, monkeypatch: pytest.MonkeyPatch, login: str
) -> None:
    if not login:
        Path("../netrc").write_text("machine 127.0.0.1 login ann password hidden")
        monkeypatch.setenv("NETRC", os.path.abspath("../netrc"))
    monkeypatch.setenv("UV_DEFAULT_INDEX", f"http://{login}{host}/private")
    check_sent(pack("beta"))


def test_a_private_repository_is_built_here(host: str, project: Path) -> None:
    repository = project.parent / "beta"
    files = {"pyproject.toml": a_pyproject("beta"), "src/beta/__init__.py": "patched = True"}
    write_files(repository, files)
    git = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com"]
    for command in ("init", "add .", "commit -m first", "update-server-info"):
        subprocess.run([*git, *command.split()], cwd=repository, check=True)
    requirement = f"beta @ git+http://{LOGIN}@{host}/beta/.git"
    check_sent(pack(requirement))
    Path("pyproject.toml").write_text(a_pyproject("lab", requirement))
    run_uv("lock")
    (project.parent / "cache").rename("../old-cache")
    check_sent(pack("uv.lock"))
    # Without an upload, the project is built too, and its metadata names the repository.
    check_sent(resolve(Request(("uv.lock",))).pack())


def test_a_failed_fetch_names_a_remedy_and_no_credentials(
    host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    declare(ASSIGNED.format(host=host))
    run_uv("lock", "--no-cache")
    monkeypatch.delenv("UV_INDEX_CORP_PASSWORD")
    with pytest.raises(BadDescription, match=r"fetch beta from .*netrc"):
        pack("uv.lock")
    for url in (f"hidden@{host}/{WHEEL}", f"{host}/{WHEEL}?token=hidden"):
        with pytest.raises(BadDescription) as caught:
            pack(f"beta @ http://{url}")
        assert "hidden" not in str(caught.value)


def test_a_file_that_differs_from_the_lock_is_refused(host: str, project: Path) -> None:
    declare(ASSIGNED.format(host=host))
    run_uv("lock", "--no-cache")
    publish(project.parent / "private", "beta", "1.0", "alpha; extra == 'changed'")
    with pytest.raises(BadDescription, match="mismatch"):
        pack("uv.lock")


@pytest.mark.parametrize("variable", ["UV_INDEX", "UV_DEFAULT_INDEX"])
def test_agents_can_download_from_an_open_source(
    host: str, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.setattr(origins, "LARGE_BYTES", 0)
    with monkeypatch.context() as patch:
        patch.setenv(variable, f"http://{host}/mirror")
        archive = pack("beta")
    assert list_packages(archive) == ["beta==1.0"]
    write_files(Path.cwd(), {name: data.decode() for name, data in unpack(archive).items()})
    install = ("pip", "install", "--no-deps", "--target", "site", "-r")
    with pytest.raises(subprocess.CalledProcessError):
        run_uv(*install, "requirements.txt")
    run_uv(*install, "fallback.txt")
    assert "patched" in Path("site/beta-1.0.dist-info/METADATA").read_text()


@pytest.mark.parametrize("is_edited", [False, True])
def test_an_installed_package_that_differs_from_the_public_one_is_sent(
    host: str, project: Path, monkeypatch: pytest.MonkeyPatch, is_edited: bool
) -> None:
    pack("alpha")  # The resolver is imported while `sys.path` is complete.
    site = project.parent / "site"
    if is_edited:
        run_uv("pip", "install", "--target", site, "--no-cache", "alpha")
        (site / "beta.py").write_text("patched = True")
    else:
        run_uv(
            "pip", "install", "--target", site, f"--index=http://{LOGIN}@{host}/private", "alpha"
        )
    with monkeypatch.context() as patch:
        patch.setattr(sys, "path", [str(site), os.path.dirname(os.__file__)])
        packed = [pack("current"), pack("current", "alpha")]
    for archive in packed:
        check_sent(archive)
        assert list_packages(archive) == ["alpha==1.0", "wheels/beta"]


@pytest.mark.parametrize("is_offline", [False, True])
def test_the_first_edit_of_an_installed_package_is_noticed(
    project: Path, monkeypatch: pytest.MonkeyPatch, is_offline: bool
) -> None:
    pack("alpha")  # The resolver is imported while `sys.path` is complete.
    site = project.parent / "site"
    run_uv("pip", "install", "--target", site, "--no-cache", "alpha")
    with monkeypatch.context() as patch:
        if is_offline:
            patch.setenv("UV_OFFLINE", "1")
        patch.setattr(sys, "path", [str(site), os.path.dirname(os.__file__)])
        first = archives.obtain_archive(Request(("current",)))
        assert first.is_current()
        assert (first.expires_at_s is not None) == is_offline
        (site / "beta.py").write_text("patched = True")
        check_sent(read_tar(archives.obtain_archive(Request(("current",)))))


def test_installed_packages_are_resolved_once_for_all_projects_that_have_none_of_them(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def obtain(directory: Path) -> archives.Archive:
        directory.mkdir(exist_ok=True)
        archives._in_use.clear()
        with monkeypatch.context() as patch:
            patch.chdir(directory)
            patch.setattr(sys, "path", [str(directory), str(site), os.path.dirname(os.__file__)])
            return archives.obtain_archive(Request(("current",), directory))

    pack("alpha")  # The resolver is imported while `sys.path` is complete.
    site = project.parent / "site"
    run_uv("pip", "install", "--target", site, "--no-cache", "--editable", project)
    first = obtain(project.parent / "first")
    with monkeypatch.context() as patch:
        patch.delattr(archives, "_resolve")
        assert obtain(project.parent / "second").digest == first.digest
    assert (first.import_paths, obtain(project).import_paths) == ([], ["src"])


@pytest.mark.parametrize("name", ["inline.py", "packages.list"])
def test_no_upload_has_the_login_of_a_declaration(host: str, name: str) -> None:
    requirement = f"beta @ http://{LOGIN}@{host}/private/{WHEEL}"
    Path(name).write_text(a_script(requirement) if name == "inline.py" else requirement)
    sink = UploadSink()
    JobApi(sink).prepare({"command": ["inline.py"], "requirements": [name]})
    uploaded = b"".join(sink.stored.values())
    assert host.encode() in uploaded
    assert b"hidden" not in uploaded


def test_a_cached_environment_repeats_its_warning(
    host: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(origins, "BYTES_MAX", 0)
    monkeypatch.setenv("UV_INDEX", f"http://{LOGIN}@{host}/private")
    for _ in range(2):
        archives._in_use.clear()
        warn_once.cache_clear()
        archives.obtain_archive(Request(("beta",)))
    assert caplog.text.count("too large to send") == 2


@pytest.mark.parametrize(
    "source", ["default", "extra", "links", "direct", "script", "option", "current"]
)
def test_no_upload_has_a_token_from_the_path_of_a_source(
    host: str, project: Path, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    publish(project.parent / "mirror/x7.Kq", "gamma", "1.0")
    url = f"http://{host}/mirror/x7.Kq"
    direct = f"gamma @ {url}/gamma/gamma-1.0-py3-none-any.whl"
    fields = {"command": ["true"]}
    if source == "script":
        Path("inline.py").write_text(a_script(direct))
        run_uv("lock", "--script", "inline.py")
        fields["command"] = ["inline.py"]
    elif source == "option":
        fields["requirements"] = [direct]
    elif source == "current":
        run_uv("venv")
        run_uv("pip", "install", "--prefix", ".venv", direct)
        fields["requirements"] = ["current"]
    elif source == "direct":
        files = {
            "pyproject.toml": a_pyproject("lab", direct),
            "lab.egg-info/PKG-INFO": f"Name: lab\nRequires-Dist: {direct}",
            "lab.egg-info/requires.txt": direct,
        }
        write_files(project, files)
        run_uv("lock")
    else:
        settings = f'[[tool.uv.index]]\nurl = "{url}"\n'
        if source == "links":
            settings = f'[tool.uv]\nfind-links = ["{url}/gamma/"]\n'
        elif source == "default":
            monkeypatch.setenv("UV_DEFAULT_INDEX", url)
        Path("pyproject.toml").write_text(a_pyproject("lab", "gamma") + settings)
        run_uv("lock")
    sink = UploadSink()
    job = JobApi(sink).prepare(fields)[0]
    uploaded = b"".join(sink.stored.values()) + repr(job).encode()
    assert b"wheels/gamma" in uploaded
    assert b"x7.Kq" not in uploaded


def test_packages_of_pypi_are_recognized_on_a_mirror_with_any_path(
    host: str, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("pyproject.toml").write_text(a_pyproject("lab", "gamma"))
    digest = "0" * 64
    link = f"../packages/00/00/{digest[4:]}/gamma-1.0-py3-none-any.whl#sha256={digest}"
    write_files(project.parent, {"mirror/hidden/gamma/index.html": f'<a href="{link}">gamma</a>'})
    monkeypatch.setenv("UV_DEFAULT_INDEX", f"http://{host}/mirror/hidden")
    lines = ['lock-version = "1.0"', "[[packages]]", 'name = "gamma"', 'version = "1.0"']
    lines += ["[[packages.wheels]]", f'url = "http://{host}/gamma-1.0-py3-none-any.whl"']
    Path("pylock.toml").write_text("\n".join([*lines, f'hashes.sha256 = "{digest}"']))
    archive = pack("pylock.toml")
    assert "gamma==1.0" in list_packages(archive)
    assert b"hidden" not in archive


def test_a_script_keeps_the_links_outside_its_metadata(project: Path) -> None:
    text = a_script("alpha") + '\nREPORT = """\n# Data from https://corp/study\n"""\n'
    Path("inline.py").write_text(text)
    sink = UploadSink()
    JobApi(sink).prepare({"command": ["inline.py"]})
    assert text.encode() in b"".join(sink.stored.values())


@pytest.mark.parametrize(
    ("tag", "is_built"),
    [
        ("py2.py3-none-any", False),
        (f"cp38-abi3-manylinux2014_{os.uname().machine}", False),
        (f"cp38-cp38-manylinux2014_{os.uname().machine}", True),
        ("py3-none-win_amd64", True),
    ],
)
def test_a_build_with_dependencies_that_have_no_hashes_is_named(
    project: Path, tag: str, is_built: bool
) -> None:
    lines = ['lock-version = "1.0"', "[[packages]]", 'name = "alpha"', 'version = "1.0"']
    for table, suffix in (("[packages.sdist]", ".tar.gz"), ("[[packages.wheels]]", f"-{tag}.whl")):
        url = f"http://127.0.0.1/packages/00/00/{'0' * 60}/alpha-1.0{suffix}"
        lines += [table, f'url = "{url}"', f'hashes.sha256 = "{"0" * 64}"']
    Path("pylock.toml").write_text("\n".join(lines))
    warnings = resolve(Request(("pylock.toml",), project)).warnings
    assert ("agents build alpha==1.0 from source" in "".join(warnings)) == is_built


def test_a_cached_environment_that_masters_refuse_is_resolved_again(project: Path) -> None:
    class VerifyingSink(UploadSink):
        def upload_all(self, uploads: Sequence[Upload], *_: Any, **__: Any) -> None:
            for upload in uploads:
                if sha256(b"".join(upload.read())).hexdigest() != upload.sha256:
                    raise ContentChanged

    prepare = partial(JobApi(VerifyingSink()).prepare, {"command": ["inline.py"]})
    prepare()
    [entry] = project.parent.glob("cache/trimast/environments/*")
    entry.write_bytes(entry.read_bytes()[:-1] + b"x")
    archives._in_use.clear()
    with pytest.raises(BadDescription, match="submit the job again"):
        prepare()
    prepare()
