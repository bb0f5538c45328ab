"""Tasks with a loopback of their own, on a machine that is a network namespace of the test."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.launcher.cgroup_root import cgroup_root
from tests.harness.launcher.exec_commands import output
from tests.harness.launcher.own_network import ADDRESS, ADDRESS6, enter_machine, needs_pasta
from tests.harness.launcher.reports import next_exit
from tests.harness.launcher.rig import Rig, await_that, is_alive
from trimast.agent.launcher.messages import Loopback, Streams
from trimast.agent.launcher.own_networks import GATEWAY
from trimast.agent.launcher.processes import list_tree
from trimast.agent.runtime.loopbacks import TASK_ADDRESS, Loopbacks

pytestmark = needs_pasta

ANN, BOB = 900_001, 900_002
NETWORK = "readlink /proc/self/ns/net"


@pytest.fixture(autouse=True)
def machine() -> Iterator[None]:
    with enter_machine():
        yield


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    rig = Rig(tmp_path, root=cgroup_root(tmp_path))
    rig.connect()
    yield rig
    rig.close()


@pytest.fixture
def loopbacks(tmp_path: Path) -> Loopbacks:
    (tmp_path / "hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} {socket.gethostname()} db\n")
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.53\nsearch lab\n")
    loopbacks = Loopbacks(tmp_path / "loopbacks", etc=tmp_path)
    loopbacks.open(ADDRESS, can_unshare=True)
    assert loopbacks.problem == ""
    return loopbacks


def task_of(uid: int, loopback: Loopback | None) -> dict[str, Any]:
    user = [uid, uid, [uid]]
    return {
        "user": user,
        "directory": "/",
        "loopback": loopback,
        "streams": Streams("", "", "", True),
    }


def run(rig: Rig, name: str, line: str, **more: Any) -> str:
    rig.start(name, line, **more)
    assert next_exit(rig)["exit_code"] == 0, (rig.boxes / f"{name}.stderr").read_text()
    return (rig.boxes / f"{name}.stdout").read_text()


def connect(host: str, port: int) -> str:
    return f"bash -c 'echo hello > /dev/tcp/{host}/{port}'"


def test_a_task_reaches_its_machine_but_not_the_loopback(rig: Rig, loopbacks: Loopbacks) -> None:
    task = task_of(ANN, loopbacks.order({}))
    with socket.create_server(("::", 8000), family=socket.AF_INET6, dualstack_ipv6=True):
        hosts = (ADDRESS, ADDRESS6, "127.0.0.1", "::1", GATEWAY)
        line = "; ".join(f"{connect(host, 8000)} && echo {host}" for host in hosts)
        assert run(rig, "a", f"{line}; true", **task).split() == [ADDRESS, ADDRESS6]


def test_tasks_that_run_together_have_different_networks(rig: Rig, loopbacks: Loopbacks) -> None:
    task = task_of(ANN, loopbacks.order({}))
    rig.start("t", f"{NETWORK}; exec sleep 600", **task)
    await_that(lambda: bool((rig.boxes / "t.stdout").read_text()))
    first = (rig.boxes / "t.stdout").read_text()
    of_machine = os.readlink("/proc/thread-self/ns/net") + "\n"
    assert len({first, run(rig, "b", NETWORK, **task), of_machine}) == 3
    assert output(rig, NETWORK, directory="/") == first, "a command joins the task's network"


def test_only_the_same_user_reuses_a_network_until_it_is_closed(
    rig: Rig, loopbacks: Loopbacks
) -> None:
    loopback = loopbacks.order({})
    first, of_bob, second = (
        run(rig, name, NETWORK, **task_of(uid, loopback))
        for name, uid in (("a", ANN), ("b", BOB), ("c", ANN))
    )
    if rig.has_cgroups:
        assert first == second != of_bob
    await_that(lambda: list(list_tree(rig.launcher)) == [rig.launcher])


def test_the_host_name_leads_to_the_task(rig: Rig, loopbacks: Loopbacks) -> None:
    line = "getent -s files hosts $(uname -n) db; cat /etc/resolv.conf"
    words = run(rig, "a", line, **task_of(ANN, loopbacks.order({}))).split()
    assert words[:4] == [TASK_ADDRESS, socket.gethostname(), ADDRESS, "db"]
    assert words[4:] == ["nameserver", "169.254.7.3", "search", "lab"]


def test_a_proxy_on_the_loopback_works(rig: Rig, loopbacks: Loopbacks) -> None:
    loopback = loopbacks.order({"https_proxy": "http://localhost:3128", "ftp_proxy": "x:y"})
    with socket.create_server(("127.0.0.1", 3128)) as proxy:
        run(rig, "a", connect("127.0.0.1", 3128) + "; sleep 0.2", **task_of(ANN, loopback))
        proxy.settimeout(60)
        proxy.accept()[0].close()


def test_a_network_outlives_the_launcher(rig: Rig, loopbacks: Loopbacks) -> None:
    line = f"echo started; until {connect(ADDRESS, 8000)}; do sleep 0.05; done"
    rig.start("t", line, **task_of(ANN, loopbacks.order({})))
    await_that(lambda: bool((rig.boxes / "t.stdout").read_text()))
    processes = list(list_tree(rig.launcher))
    rig.kill_launcher()
    with socket.create_server((ADDRESS, 8000)) as server:
        server.settimeout(60)
        server.accept()[0].close()
        await_that(lambda: not any(map(is_alive, processes)))
    rig.begin()


def test_a_task_does_not_start_without_its_network(rig: Rig) -> None:
    rig.start("a", "true", **task_of(ANN, Loopback((sys.executable, "-c", "exit('no tun')"))))
    assert next_exit(rig)["reason"] == "pasta has not created a network: no tun"


def test_a_pasta_that_corrupts_half_closed_connections_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if "git20230309" not in subprocess.getoutput("dpkg-query --show passt"):
        pytest.skip("needs the package passt of Debian 12")
    monkeypatch.setenv("PATH", "/usr/bin")
    loopbacks = Loopbacks(tmp_path / "loopbacks")
    loopbacks.open(ADDRESS, can_unshare=True)
    assert loopbacks.order({}) is None
    assert loopbacks.problem.startswith("pasta corrupts half-closed connections; install passt")


def test_an_agent_says_what_it_lacks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def find_problem(address: str) -> str:
        loopbacks = Loopbacks(tmp_path / "loopbacks")
        loopbacks.open(address, can_unshare=True)
        assert loopbacks.order({}) is None
        return loopbacks.problem

    monkeypatch.setenv("PATH", str(tmp_path))
    assert find_problem("127.0.0.1") == ""
    assert "install the package passt" in find_problem(ADDRESS)
    (tmp_path / "pasta").symlink_to("/bin/false")
    assert "needs user namespaces" in find_problem(ADDRESS)
