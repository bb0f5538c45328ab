"""Commands that run in tasks of a real launcher."""

import errno
import os
import resource
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.host_features import needs_user_namespaces
from tests.harness.launcher.cgroup_root import cgroup_root
from tests.harness.launcher.exec_commands import begin, output, start
from tests.harness.launcher.rig import Plain, Rig, await_that, is_alive, isolation_of, kept_rig
from trimast.agent.launcher.cgroups.interface import PROCESS
from trimast.agent.launcher.exec import context_of

IS_ROOT = os.geteuid() == 0
NOBODY = [65534, 65534, []]


def test_a_command_has_the_tasks_cgroup_and_environment(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    start(shared_held, environment={"PATH": os.environ["PATH"], "WORD": "hi"})
    lines = output(shared_held, "pwd; echo $WORD; cat /proc/self/cgroup")
    assert lines.startswith(f"{shared_held.boxes}\nhi\n")
    assert (f"/{shared_held.root}/g-t" in lines) == (kind != PROCESS)
    assert output(shared_held, "echo $WORD", environment={"WORD": "mine"}) == "mine\n"


def test_a_missing_program_with_a_long_name_does_not_crash_the_launcher(held: Rig) -> None:
    start(held)
    news = begin(held, "", program="./" + "\N{GRINNING FACE}" * 300)
    assert (news["phase"], news["at"]) == ("failed", "program")
    assert output(held, "echo still here") == "still here\n"


def test_a_signal_that_does_not_exist_is_ignored(shared_held: Rig) -> None:
    start(shared_held)
    begin(shared_held, "sleep 0.1")
    shared_held.say(type="SignalExec", number=1, signal=1 << 40)
    assert (news := shared_held.next())["phase"] == "ended"
    assert news["code"] == 0


def test_a_command_has_the_restrictions_of_the_task(shared_held: Rig) -> None:
    box = {"rlimits": [[7, 100, 200]], "capabilities": [0, 5], "no_new_privs": True}
    start(shared_held, restrictions=box)
    look = "ulimit -Sn; ulimit -Hn; grep -E '^(CapBnd|CapEff|NoNew)' /proc/self/status"
    soft, hard, *status = output(shared_held, look).splitlines()
    assert (soft, hard) == ("100", "200")
    found = {name: int(mask, 16) for name, mask in (line.split(":") for line in status)}
    assert found["NoNewPrivs"] == 1
    if IS_ROOT:
        assert (found["CapBnd"], found["CapEff"]) == (0b100001, 0b100001)


def test_a_command_is_in_the_namespaces_of_the_task(shared_held: Rig) -> None:
    if IS_ROOT:
        start(
            shared_held,
            "exec sleep 4711",
            restrictions={"namespaces": ["pid", "ipc"], "capabilities": [2]},
        )
        seen = output(
            shared_held,
            # The shell of the task may not have started the program yet.
            'until [ "$(head -c 5 /proc/2/cmdline)" = sleep ]; do :; done; '
            "cat /proc/2/cmdline; echo; ls -d /proc/[0-9]* | wc -l; grep CapB /proc/self/status",
        )
        sleeper, count, bound = seen.replace("\0", " ").splitlines()
        assert (sleeper, bound.split()[1]) == ("sleep 4711 ", "0000000000000004")
        assert int(count) <= 6
    else:
        start(shared_held)
        assert str(os.getuid()) in output(shared_held, "id -u")


def test_a_command_sees_the_shared_memory_of_the_task(shared_held: Rig) -> None:
    if not IS_ROOT:
        pytest.skip("only root can create namespaces")
    start(shared_held, "echo own > /dev/shm/x; exec sleep 600", own_shm=True)
    assert (
        output(shared_held, "until cat /dev/shm/x 2>&-; do :; done; pwd")
        == f"own\n{shared_held.boxes}\n"
    )


@pytest.mark.parametrize("line", ["sleep 600", "sleep 600 & sleep 600"])
def test_a_command_terminates_with_the_task(shared_held: Rig, line: str) -> None:
    pid = start(shared_held)["pid"]
    assert begin(shared_held, line)["phase"] == "running"
    os.kill(pid, 9)
    says = [shared_held.next(), shared_held.next()]
    assert sorted(news["type"] for news in says) == ["ExecReport", "TaskReport"]
    assert [news["code"] for news in says if news["type"] == "ExecReport"] == [-9]


def test_a_killed_command_terminates_with_its_children(shared_held: Rig) -> None:
    start(shared_held)
    begin(shared_held, "sleep 600 & echo $! > child.new; mv child.new child; wait")
    await_that((shared_held.boxes / "child").exists)
    shared_held.say(type="SignalExec", number=1)
    assert shared_held.next()["code"] == -9
    child = int((shared_held.boxes / "child").read_text())
    await_that(lambda: not is_alive(child))


def test_a_command_terminates_when_its_agent_disconnects(held: Rig) -> None:
    start(held)
    pid = begin(held, "exec sleep 600")["pid"]
    held.connect()
    await_that(lambda: not is_alive(pid))
    assert held.watch("t")["phase"] == "running"


def test_a_command_terminates_when_its_launcher_is_killed(held: Rig) -> None:
    start(held)
    pid = begin(held, "exec sleep 600")["pid"]
    held.kill()
    await_that(lambda: not is_alive(pid))
    held.run()
    held.connect()
    assert held.watch("t")["phase"] == "running"
    assert output(held, "echo $BOX") == f"{held.boxes}\n"


def test_a_command_that_cannot_run_reports_the_reason(shared_held: Rig) -> None:
    news = begin(shared_held, "true")
    assert (news["phase"], news["reason"]) == ("failed", "the task does not run")
    start(shared_held)
    news = begin(shared_held, "true", program="/no/such")
    assert (news["phase"], news["errno"], news["at"]) == ("failed", 2, "program")
    news = begin(shared_held, "true", directory="/no/such")
    assert (news["phase"], news["errno"], news["at"]) == ("failed", 2, "start")


@pytest.fixture
def kept(tmp_path: Path) -> Iterator[Rig]:
    """A launcher as agents start it, and a sandbox of `nobody`."""
    if not IS_ROOT:
        pytest.skip("only root can run tasks as others")
    os.chown(tmp_path, 65534, 65534)
    yield from kept_rig(tmp_path, cgroup_root(tmp_path))


@pytest.mark.parametrize("is_replaced", [False, True], ids=["same launcher", "next launcher"])
@pytest.mark.parametrize("waiters", ["pid", "terminal", "pid terminal"])
def test_a_command_is_not_like_the_process_that_only_waits_for_the_task(
    kept: Rig, waiters: str, is_replaced: bool
) -> None:
    restrictions = {"namespaces": ["pid"] if "pid" in waiters else [], "no_new_privs": True}
    more: Plain = {"terminal": {"socket": str(kept.boxes / "tty")}} if "terminal" in waiters else {}
    start(kept, user=NOBODY, restrictions=restrictions, **more)
    if is_replaced:
        kept.kill_launcher()
        kept.begin()
    look = "id -u; echo $BOX; grep NoNew /proc/self/status; readlink /proc/self/ns/pid"
    *seen, namespace = output(kept, look).split()
    assert seen == ["65534", str(kept.boxes), "NoNewPrivs:", "1"]
    assert (namespace != os.readlink("/proc/self/ns/pid")) == ("pid" in waiters)


def test_a_command_gets_no_rights_that_the_task_has_gained_since_its_start(kept: Rig) -> None:
    """A task of root that takes another user stands for one that has run a setuid program."""
    pid = start(kept, "exec setpriv --reuid 1 sleep 600")["pid"]
    await_that(lambda: Path(f"/proc/{pid}/comm").read_text() == "sleep\n")
    assert output(kept, "id -u") == "0\n"
    kept.kill_launcher()
    kept.begin()
    news = begin(kept, "true")
    assert news["phase"] == "failed"
    assert "the task has changed its user" in news["reason"]


def test_a_command_has_the_environment_that_the_task_has_overwritten(shared_held: Rig) -> None:
    variables = {"PATH": os.environ["PATH"], "WORD": "hi"}
    start(shared_held, "exec env -i /bin/sh -c ': > ready; exec sleep 600'", environment=variables)
    await_that((shared_held.boxes / "ready").exists)
    assert output(shared_held, "echo $WORD") == "hi\n"
    own = {"environment": {"WORD": "mine", "MORE": "too"}, "inherited": ["WORD", "UNSET"]}
    assert output(shared_held, "echo $WORD $MORE", **own) == "hi too\n"


def start_in_own_mounts(rig: Rig, before: str, mounting: str, **more: Any) -> None:
    line = f"{mounting} && exec sleep 600"
    pid = start(rig, f"exec {before} unshare --map-root-user --mount sh -c '{line}'", **more)["pid"]
    comm = Path(f"/proc/{pid}/comm")
    await_that(lambda: not is_alive(pid) or comm.read_text() == "sleep\n")


@needs_user_namespaces
@pytest.mark.parametrize("is_replaced", [False, True], ids=["same launcher", "next launcher"])
def test_a_command_sees_what_the_task_has_mounted_but_only_with_its_rights(
    kept: Rig, is_replaced: bool
) -> None:
    """/var/tmp stands for the sandbox, which the task replaces by a link to a closed place."""
    (kept.boxes / "closed").mkdir(0o700)
    (kept.boxes / "closed/open").mkdir()
    link = f"ln -s {kept.boxes}/closed/open /var/tmp"
    start_in_own_mounts(kept, "", f"mount -t tmpfs own /var && {link}", user=NOBODY)
    if is_replaced:
        kept.kill_launcher()
        kept.begin()
    seen = output(kept, "ls; cat /proc/self/uid_map", directory="/var")
    assert seen.split() == ["tmp", "0", "65534", "1"]
    news = begin(kept, "true", directory="/var/tmp")
    assert (news["phase"], news["errno"]) == ("failed", errno.EACCES)


@needs_user_namespaces
def test_a_command_joins_nested_user_namespaces(kept: Rig) -> None:
    inner = "exec unshare --user --map-user=1000 sleep 600"
    start_in_own_mounts(kept, "", f"mount -t tmpfs own /var && : > /var/x && {inner}", user=NOBODY)
    assert output(kept, "id -u; ls", directory="/var") == "1000\nx\n"


@needs_user_namespaces
def test_root_runs_no_command_among_the_mounts_of_another_user(kept: Rig) -> None:
    start_in_own_mounts(kept, "setpriv --reuid=65534", "true")
    news = begin(kept, "true")
    assert news["phase"] == "failed"
    assert "namespaces that another user has made" in news["reason"]


def test_a_command_does_not_inherit_the_protection_from_the_oom_killer(tmp_path: Path) -> None:
    """Only few machines let a test have that, so the launcher reads its score from a file."""
    score = tmp_path / "score"
    rig = Rig(tmp_path, module="tests.harness.launcher.protected_from_oom")
    try:
        rig.connect()
        start(rig)
        score.write_text("-900")
        output(rig, "true")
        assert score.read_text() == "0"
    finally:
        rig.close()


def test_environment_user_and_limits_are_read() -> None:
    with subprocess.Popen(["sleep", "600"], env={"A": "1", "B": "x=y"}) as process:
        resource.prlimit(process.pid, resource.RLIMIT_CORE, (0, 0))
        like = context_of(process.pid)
        process.kill()
    assert like.pid == process.pid
    assert like.environment == {b"A": b"1", b"B": b"x=y"}
    assert like.user is not None
    assert like.user[:2] == (os.getuid(), os.getgid())
    assert (resource.RLIMIT_CORE, 0, 0) in like.restrictions.rlimits
    files = resource.getrlimit(resource.RLIMIT_NOFILE)
    assert (resource.RLIMIT_NOFILE, *files) in like.restrictions.rlimits


def test_a_process_that_starts_one_program_after_the_other_keeps_its_environment() -> None:
    again = 'exec /bin/sh -c "$AGAIN"'
    with subprocess.Popen(["/bin/sh", "-c", again], env={"AGAIN": again}) as process:
        try:
            assert all(context_of(process.pid).environment for _ in range(300))
        finally:
            process.kill()


def test_an_environment_may_be_empty() -> None:
    with subprocess.Popen(["sleep", "600"], env={}) as process:
        like = context_of(process.pid)
        process.kill()
    assert like.environment == {}


def test_limits_of_other_users_are_read_without_the_capability_for_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Root has no CAP_SYS_RESOURCE in many containers."""
    monkeypatch.delattr(resource, "prlimit")
    assert len(context_of(os.getpid()).restrictions.rlimits) == 16


def test_a_missing_process_raises_an_error() -> None:
    with subprocess.Popen(["true"]) as process:
        process.wait()
    with pytest.raises(OSError, match=r"No such|gone"):
        context_of(process.pid)
