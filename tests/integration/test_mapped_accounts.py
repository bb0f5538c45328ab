"""Mappings decide the Unix user and the home of tasks, also on an agent with `task_users`."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.other_user import LOGIN_UID, with_account

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others")

LOGIN = "trimast-mapped-test"


@pytest.fixture
def home() -> Iterator[Path]:
    """Yield the home of LOGIN. Other users cannot enter `tmp_path`."""
    with TemporaryDirectory(dir="/var/lib") as name:
        Path(name).chmod(0o755)
        directory = Path(name, "home")
        directory.mkdir(0o700)
        os.chown(directory, LOGIN_UID, LOGIN_UID)
        yield directory


def test_only_its_user_gets_an_account_and_its_home(home: Path) -> None:
    with closing(JoinedCluster(home.parent)) as cluster:
        cluster.agent_settings["task_users"] = [LOGIN]
        token = TOKEN.findall(cluster.set_up("init"))[-1]
        cluster.through = with_account(home.parent, LOGIN, home)
        cluster.set_up("join", token)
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
