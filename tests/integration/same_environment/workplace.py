"""A user with a private home directory, a private package index, and a login for a cluster."""

import base64
import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import Final, NamedTuple
from uuid import uuid4

import pytest

from tests.harness.clients.python_projects import publish, write_files
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.cluster.remote_cluster import COMMAND_TIMEOUT_S, network_variables
from tests.integration.same_environment.probe import PREFIX
from tests.integration.same_environment.projects import (
    IGNORED_FILES,
    LAYOUTS,
    TOOLS,
    Combination,
    render_project,
)
from trimast.process.package_index import index_variables
from trimast.process.uv import find_uv

_LOCK_TOOLS: Final = Path(sys.prefix) / "lock-tools"
"""`make test-long` installs each tool in a directory below this one."""
_AUTHORIZATION: Final = f"Basic {base64.b64encode(b'ann:hidden').decode()}"
_HOME_FILES: Final = {
    ".netrc": "machine 127.0.0.1 login ann password hidden\n",
    ".gitconfig": "[user]\nname = Ann\nemail = ann@example.com\n",
}


class Observation(NamedTuple):
    """The facts that the probe has printed, and the stderr of the command."""

    facts: dict[str, str]
    messages: str


class Checkout(NamedTuple):
    """A project, the variables of the shell in which its user works, and its private index."""

    directory: Path
    variables: dict[str, str]
    index_url: str = ""

    def list_files_with_token(self) -> list[str]:
        """Return the files that name the private index, whose random path could be a token."""
        return self.run(f"git grep --untracked -lF {self.index_url}").stdout.splitlines()

    def run(self, script: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        """Run a shell script, which must exit with `code`. $JOB is an unused name for a job."""
        result = subprocess.run(
            ["sh", "-ec", script],
            env={**self.variables, "JOB": f"probe-{uuid4().hex}"},
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        assert result.returncode == code, f"{script}\n{result.stdout}{result.stderr}"
        return result

    def observe(self, script: str) -> Observation:
        result = self.run(script)
        reports = [line for line in result.stdout.splitlines() if line.startswith(PREFIX)]
        assert len(reports) == 1, f"{script}\n{result.stdout}{result.stderr}"
        return Observation(json.loads(reports[0].removeprefix(PREFIX)), result.stderr)


class Workplace(NamedTuple):
    """The user's machine. The directory `indexes` of `home` is served at `url`."""

    home: Path
    url: str
    variables: dict[str, str]

    def check_out(self, combination: Combination) -> Checkout:
        """Create a project, let its tool lock and install it, and then edit it."""
        repository = Path(mkdtemp(dir=self.home))
        layout = LAYOUTS[combination.layout]
        tool = TOOLS[combination.tool]
        project = repository / layout.top
        index = self.home / "indexes" / repository.name
        publish(index, "idna", "3.4", code="PATCHED = True")
        publish(index, "iniconfig", "900")
        index_url = f"{self.url}/{index.name}"
        write_files(project, render_project(combination, index_url))
        (project / "wrapper.sh").chmod(0o755)

        path = f"{_LOCK_TOOLS / combination.tool}/bin:{self.variables['PATH']}"
        if not tool.launcher:
            path = f"{project}/.venv/bin:{path}"
        variables = {**self.variables, "PATH": path, "RUN": tool.launcher}
        checkout = Checkout(project, variables, index_url)
        checkout.run(f"cd {repository}; git init; git add -f .; git commit -m Begin; git tag v0.3")
        checkout.run(f"SHARED={layout.shared}; {tool.install}")

        publish(index, "iniconfig", "901")
        edits = {f"{layout.source}/lab/__init__.py": "def main(): return 0\n", "untracked.txt": ""}
        write_files(project, edits | IGNORED_FILES)
        return checkout


class _IndexHandler(SimpleHTTPRequestHandler):
    """Requires the user's password for all indexes but /public."""

    def parse_request(self) -> bool:
        if not super().parse_request():
            return False
        if self.path.startswith("/public/") or self.headers["Authorization"] == _AUTHORIZATION:
            return True
        self.send_response(401)
        self.send_header("WWW-Authenticate", "Basic")
        self.end_headers()
        return False

    def log_message(self, *_: object, **__: object) -> None:
        pass


@contextmanager
def _serve_indexes(directory: Path) -> Iterator[str]:
    handler = partial(_IndexHandler, directory=str(directory))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def _create_home(home: Path) -> None:
    home.mkdir(0o700)
    write_files(home, _HOME_FILES)
    (home / ".netrc").chmod(0o600)
    (home / "bin").mkdir()
    (home / "bin/uv").symlink_to(find_uv())
    (home / "bin/trimast").symlink_to(Path(sys.executable).with_name("trimast"))
    (home / "bin/python").symlink_to(Path(sys.executable).resolve())


@contextmanager
def open_workplace(*, is_offline: bool) -> Iterator[Workplace]:
    """Start a master and an agent, and log in.

    Args:
        is_offline: The public index is on loopback too. It has no build backends.
    """
    with ExitStack() as stack:
        # Unlike other tests, these need the certificate authorities of the machine.
        stack.enter_context(pytest.MonkeyPatch.context()).delenv("SSL_CERT_FILE", raising=False)
        # Tasks have other users, and a /tmp of their own.
        directory = Path(stack.enter_context(TemporaryDirectory(dir="/var/lib")))
        directory.chmod(0o755)
        home = directory / "home"
        _create_home(home)
        url = stack.enter_context(_serve_indexes(home / "indexes"))
        cluster = JoinedCluster(directory, separates_users=True, in_process=True)
        stack.enter_context(closing(cluster))
        if is_offline:
            for name, version in (("six", "1.12.0"), ("idna", "3.4"), ("mdurl", "0.1.1")):
                publish(home / "indexes/public", name, version)
            cluster.variables["UV_DEFAULT_INDEX"] = f"{url}/public"
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        cluster.log_in("ann", "developer")
        variables = {
            **network_variables(),
            **index_variables(os.environ | cluster.variables),
            "HOME": str(home),
            "PATH": f"{home}/bin:/usr/bin:/bin",
            "PDM_CHECK_UPDATE": "false",
            "PIPENV_DONT_LOAD_ENV": "1",  # Otherwise, `pipenv run` in a job is refused.
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "SDK_PYTHON": sys.executable,
            "TRIMAST_CLUSTERS": str(directory / "users/ann"),
        }
        Checkout(home, variables).run(f"trimast run -- sh -c '! test -x {home}'")
        yield Workplace(home, url, variables)
