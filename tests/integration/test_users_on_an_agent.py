"""user-b can neither reach nor starve user-a through anything that they share on an agent."""

import gzip
import json
import os
import pwd
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.agent.container_node import REAL_IMAGE, why_no_real_podman
from tests.harness.cluster.shared_agent import (
    CHECKS_OF_ONE_USER,
    DOWNLOADS_OF_ONE_USER,
    USER_A,
    USER_B,
    SharedAgent,
    start_shared_agent,
)
from tests.harness.conditions import eventually
from trimast.model.accounts import choose_uid, is_login_account
from trimast.model.status import CLUSTER_STATUS_PATH

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others"),
]


@pytest.fixture(scope="module")
def agent() -> Iterator[SharedAgent]:
    if reason := why_no_real_podman():
        pytest.skip(reason)
    with start_shared_agent() as started:
        yield started


@pytest.fixture
def private_image(agent: SharedAgent) -> Iterator[str]:
    image = f"{agent.web.address}/team/private"
    yield image
    image_id = json.loads(agent.web.image["latest"])["config"]["digest"]
    subprocess.run(["podman", "rmi", "--force", image_id], capture_output=True, check=False)


@pytest.fixture
def login() -> Iterator[pwd.struct_passwd]:
    """Yield a login account, which is temporary if the machine has none."""
    logins = [entry for entry in pwd.getpwall() if is_login_account(entry.pw_name, entry.pw_uid)]
    if logins:
        yield logins[0]
        return
    name = "trimast-test"
    subprocess.run(["useradd", "--no-create-home", "--no-log-init", name], check=True)
    yield pwd.getpwnam(name)
    subprocess.run(["userdel", "--force", name], check=True)


def begin_slow_job(agent: SharedAgent, name: str, command: str, **fields: object) -> Path:
    """Return the sandbox of a job of user-b, which starts when the web server is released."""
    agent.submit(USER_B, name, command, uris=[f"http://{agent.web.address}/slow"], **fields)
    assert eventually(lambda: agent.web.count_hanging("/slow") == 1)
    return agent.sandbox_of(name)


def test_tasks_on_loopback_cannot_read_the_keys_of_the_cluster(agent: SharedAgent) -> None:
    [key] = agent.cluster.machines[0].rglob("registry.key")
    assert "Permission denied" in agent.run(USER_B, "key", f"wc -c {key}")


def test_a_task_cannot_read_the_sandbox_of_another_user(agent: SharedAgent) -> None:
    agent.run(USER_A, "writer", "echo marker | tee scratch", outputs=["stdout"])
    [packs] = agent.directory.glob("machine-*/agent/*/packs")
    for number, path in enumerate((agent.sandbox_of("writer") / "scratch", packs / "writer")):
        assert "Permission denied" in agent.run(USER_B, f"reader{number}", f"cat {path}")


def test_a_cache_outlives_its_task_and_is_closed_to_other_users(agent: SharedAgent) -> None:
    cache = agent.run(USER_A, "cache", "cd $XDG_CACHE_HOME && echo marker > model && pwd")
    assert agent.run(USER_A, "cache-2", "cat $XDG_CACHE_HOME/model") == "marker"
    assert agent.run(USER_B, "cache-3", "ls $XDG_CACHE_HOME") == ""
    assert "Permission denied" in agent.run(USER_B, "cache-4", f"cat {cache}/model")
    assert "Permission denied" in agent.run(USER_A, "cache-5", f"mv {cache} {cache}.old")


def test_an_image_gets_the_cache_only_on_request(agent: SharedAgent, private_image: str) -> None:
    agent.run(USER_A, "fill", "echo marker > $XDG_CACHE_HOME/for-image")
    command = ["/bin/busybox", "cat", "/var/cache/trimast/for-image"]
    variables = {"XDG_CACHE_HOME": "/var/cache/trimast"}
    assert "No such file" in agent.run(USER_A, "unasked", command, image=private_image)
    assert agent.run(USER_A, "asked", command, image=private_image, env=variables) == "marker"


def test_a_checkpoint_is_writable_and_gives_no_access_to_other_files(
    agent: SharedAgent, private_image: str
) -> None:
    script = """
        cd $TRIMAST_CHECKPOINT
        if [ ! -e a ]; then busybox mkdir a; echo 1 > a/b; busybox ln -s /etc/shadow c; exit 1; fi
        echo 2 >> a/b && echo 3 > a/d && busybox cat a/b a/d && ! busybox cat c
    """
    command = ["/bin/busybox", "sh", "-c", script]
    for name, image in (("resumed", None), ("resumed-in-image", private_image)):
        agent.submit(USER_A, name, command, image=image, checkpoint="ckpt", retries=1)
        agent.cluster.run("job", "wait", name, user=USER_A)
        assert agent.cluster.run("logs", name, user=USER_A).split() == ["1", "2", "3"]


def test_a_user_has_a_name_with_and_without_an_image(
    agent: SharedAgent, private_image: str
) -> None:
    assert agent.run(USER_A, "name", "whoami") == USER_A
    assert agent.run(USER_A, "name-2", ["/bin/busybox", "whoami"], image=private_image) == USER_A


def test_an_administrator_maps_a_user_but_never_to_a_system_account(agent: SharedAgent) -> None:
    agent.cluster.run("account", USER_B, "daemon", user=USER_B, code=1)
    agent.cluster.run("account", USER_B, "daemon")
    mapped = agent.run(USER_B, "mapped", "whoami")
    agent.cluster.run("account", USER_B, "--assigned")
    assert "'daemon', which is a system account" in mapped
    assert agent.run(USER_B, "unmapped", "whoami") == USER_B


@pytest.mark.skipif(shutil.which("ssh") is None, reason="ssh is not installed")
def test_ssh_works_in_a_task(agent: SharedAgent) -> None:
    command = "ssh -G localhost 2>&1 | grep '^user '; ssh-keygen -qt ed25519 -N '' -f k; cat k.pub"
    setting, public_key = agent.run(USER_A, "ssh", command).splitlines()
    assert setting == f"user {USER_A}"
    assert f" {USER_A}@" in public_key


def test_a_mapped_user_runs_as_the_existing_account(
    agent: SharedAgent, login: pwd.struct_passwd
) -> None:
    agent.cluster.run("account", USER_B, login.pw_name)
    output = agent.run(USER_B, "existing", "whoami; id -u; id -g")
    agent.cluster.run("account", USER_B, "--assigned")
    assert output.split() == [login.pw_name, str(login.pw_uid), str(login.pw_gid)]


def test_an_archive_is_no_image(agent: SharedAgent) -> None:
    arguments = ("submit", "--image", "docker-archive:/marker.tar", "--", "true")
    assert "image: must be a name like" in agent.cluster.run(*arguments, user=USER_B, code=2)


def test_a_private_image_is_only_for_users_who_can_pull_it(
    agent: SharedAgent, private_image: str
) -> None:
    command = ["/bin/busybox", "echo", "marker"]
    assert agent.run(USER_A, "private", command, image=private_image) == "marker"
    assert "podman pull" in agent.run(USER_B, "private-2", command, image=private_image)


def test_a_volume_that_becomes_a_link_is_not_mounted(agent: SharedAgent) -> None:
    agent.run(USER_A, "victim", "mkdir out; echo marker > out/file", outputs=["stdout"])
    sandbox = begin_slow_job(agent, "swap", "cat /a/file", image=REAL_IMAGE, volumes=["./a:/a"])
    swap = f"ln -s {agent.sandbox_of('victim')}/out {sandbox}/a"
    assert agent.run(USER_B, "swapper", swap) == ""
    agent.web.release()
    assert "passes through a link" in agent.wait(USER_B, "swap")


def test_a_named_volume_outlives_its_job_and_is_closed_to_others(agent: SharedAgent) -> None:
    volumes = ["notes:data:10M"]
    write = "echo marker > data/file; chmod 777 data/; realpath data"
    path = agent.run(USER_A, "note-writer", write, volumes=volumes)
    assert agent.run(USER_A, "note-reader", "cat data/file", volumes=volumes) == "marker"
    assert agent.run(USER_B, "same-name", "ls data/", volumes=volumes) == ""
    assert "Permission denied" in agent.run(USER_B, "by-path", f"cat {path}/file")
    shutil.rmtree(path)
    assert "trimast volume delete" in agent.run(USER_A, "note-lost", "true", volumes=volumes)


def test_an_image_keeps_its_named_volume(agent: SharedAgent) -> None:
    fields = {"image": REAL_IMAGE, "volumes": ["rows:/var/lib/rows:10M"]}
    assert agent.run(USER_A, "row-writer", "echo marker > /var/lib/rows/file", **fields) == ""
    assert agent.run(USER_A, "row-reader", "cat /var/lib/rows/file", **fields) == "marker"


def test_a_volume_needs_the_permissions_of_its_user(agent: SharedAgent) -> None:
    home = agent.directory / "volumes" / "home"
    (home / "data").mkdir(parents=True)
    (home / "data" / "file").write_text("marker")
    os.chown(home, choose_uid(USER_A), -1)
    home.chmod(0o750)
    fields = {"image": REAL_IMAGE, "volumes": [f"{home}/data:/d", f"{home}/data/file:/f:ro"]}
    assert agent.run(USER_A, "own", "sleep 1; cat /d/file /f", **fields) == "markermarker"
    assert "Permission denied" in agent.run(USER_B, "foreign", "cat /d/file", **fields)
    assert eventually(lambda: str(home) not in Path("/proc/self/mountinfo").read_text())


def test_a_fifo_in_place_of_the_output_does_not_block_the_launcher(agent: SharedAgent) -> None:
    sandbox = begin_slow_job(agent, "fifo", "true", image=REAL_IMAGE)
    assert agent.run(USER_B, "piper", f"cd {sandbox} && rm stdout && mkfifo stdout") == ""
    agent.web.release()
    assert "Cannot start the task" in agent.wait(USER_B, "fifo")


def test_the_secrets_of_a_container_have_their_own_owner_and_mode(agent: SharedAgent) -> None:
    agent.cluster.begin("secret", "set", "PW", user=USER_A).communicate("marker")
    command = ("busybox", "stat", "-c", "%u %a", "/run/secrets/.env")
    options = ("--image", REAL_IMAGE, "--secret", "PW")
    output = agent.cluster.run("run", *options, "--", *command, user=USER_A)
    assert output == f"{choose_uid(USER_A)} 400\n"


def test_a_download_gets_no_cookie_of_another_user(agent: SharedAgent) -> None:
    site = f"http://localhost:{agent.web.server_port}"
    assert agent.run(USER_A, "login", "true", uris=[f"{site}/login"]) == ""
    assert "HTTP 401" in agent.run(USER_B, "cookie", "true", uris=[f"{site}/private"])


def test_checks_and_downloads_connect_as_the_user_of_their_task(agent: SharedAgent) -> None:
    health = {"http": "/who-checks", "port": agent.web.server_port, "delay": "0s"}
    uris = [f"http://{agent.web.address}/who-downloads"]
    agent.submit(USER_B, "who", "exec sleep 600", health=health, uris=uris)
    assert eventually(lambda: len(agent.web.uids) == 2)
    uids = set(agent.web.uids.values())
    agent.cancel(USER_B, "who")
    assert uids == {choose_uid(USER_B)}


def test_results_go_only_to_directories_that_an_operator_has_named(agent: SharedAgent) -> None:
    public = agent.directory / "public"
    public.mkdir()
    public.chmod(0o1777)
    assert "--result-stores" in agent.run(USER_B, "dump", "true", results=f"file://{public}")
    assert not list(public.iterdir())


def test_a_sparse_file_counts_with_its_whole_size(agent: SharedAgent) -> None:
    message = agent.run(USER_B, "sparse", "truncate -s 9M holes", results=agent.store)
    assert "exceed the task's disk limit of 8388608 bytes" in message


def test_messages_reach_neither_other_users_nor_support_bundles(agent: SharedAgent) -> None:
    item = "hidden-item"
    assert item in agent.run(USER_A, "array", "true", items=[item], outputs=["{}.txt"])
    agent.run(USER_A, "done", "true {}", items=[item])
    agent.submit(USER_A, "crashing", [f"/{item}"], service=True)
    assert eventually(lambda: item in json.dumps(agent.request(USER_A, "/v1/jobs")))
    paths = ["/v1/jobs", "/v1/events", "/v1/tasks?completed=true", "/v1/tasks/jobs/array.0.0"]
    paths += ["/state", CLUSTER_STATUS_PATH]
    for job in ("array", "done", "crashing"):
        parts = (
            "",
            "?brief=true",
            "/attempts",
            "/instances",
            "/report",
            "/outputs",
            "/explanation",
        )
        paths += [f"/v1/jobs/{USER_A}%2F{job}{part}" for part in parts]
    seen = {path: json.dumps(agent.request(USER_B, path)) for path in paths}
    bundle = agent.directory / "bundle.tar.gz"
    agent.cluster.run("debug", "--output", str(bundle))
    seen["bundle"] = gzip.decompress(bundle.read_bytes()).decode()
    agent.cancel(USER_A, "crashing")
    assert [name for name, text in seen.items() if item in text] == []
    assert "output_missing" in seen[f"/v1/jobs/{USER_A}%2Farray/attempts"]


def test_a_user_with_all_their_slots_delays_nobody_and_loses_them_with_the_tasks(
    agent: SharedAgent,
) -> None:
    with agent.occupied_by(USER_B):
        agent.time_service_start(USER_A, "service")
        assert len(agent.web.hanging) == CHECKS_OF_ONE_USER + DOWNLOADS_OF_ONE_USER
    assert eventually(lambda: not agent.web.hanging, within_s=30)


def test_a_user_has_the_same_uid_on_all_agents_and_after_a_restart(agent: SharedAgent) -> None:
    cluster = agent.cluster
    first = {user: agent.run(user, f"{user}-1", "id -u") for user in (USER_A, USER_B)}
    cluster.restart_leader()
    cluster.agent_settings["attributes"] = "number:two"
    cluster.set_up("join", cluster.token("agent"))
    for user in (USER_B, USER_A):
        assert agent.run(user, f"{user}-2", "id -u", constraints=["number=two"]) == first[user]
    listed = {row["id"]: row["account"] for row in json.loads(cluster.run("access", "--json"))}
    assert listed[USER_A] == first[USER_A] != first[USER_B]
