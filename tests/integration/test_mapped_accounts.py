"""Mappings decide the Unix user and the home of tasks, also on an agent with `task_users`."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others")

LOGIN = f"trimast-{os.getpid()}"


@pytest.fixture
def home() -> Iterator[Path]:
    """Yield the home of LOGIN. Other users cannot enter `tmp_path`."""
    with TemporaryDirectory(dir="/var/lib") as name:
        Path(name).chmod(0o755)
        directory = Path(name, "home")
        subprocess.run(["useradd", "--no-log-init", "-md", str(directory), LOGIN], check=True)
        directory.chmod(0o700)
        yield directory
        subprocess.run(["userdel", "--force", LOGIN], check=True)


def test_only_its_user_gets_an_account_and_its_home(home: Path) -> None:
    with closing(JoinedCluster(home.parent)) as cluster:
        cluster.agent_settings["task_users"] = [LOGIN]
        cluster.set_up("join", TOKEN.findall(cluster.set_up("init"))[-1])
        for user in ("ada", "eva"):
            cluster.log_in(user, "developer")
        cluster.run("account", "ada", LOGIN)
        show = ("--", "sh", "-c", "whoami; echo $HOME")
        assert cluster.run("run", "--user", LOGIN, *show, user="ada").split() == [LOGIN, str(home)]

        for option in (f"--user={LOGIN}", f"--cwd={home}"):
            assert "trimast account" in cluster.run("run", option, *show, user="eva", code=1)

        home.chmod(0)
        name, sandbox = cluster.run("run", *show, user="ada").split()
        assert name == LOGIN
        assert sandbox != str(home)
