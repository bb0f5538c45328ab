"""Tasks with a terminal, run by a real launcher, and agents that attach to it."""

import os
import re
import signal
import socket
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.launcher.rig import Plain, Rig, await_that
from trimast.agent.launcher.exec import context_of
from trimast.agent.launcher.terminal import input_frame, resize_frame

IS_ROOT = os.geteuid() == 0


def start(rig: Rig, line: str, rows: int = 24, columns: int = 80, **more: object) -> Plain:
    path = rig.directory / "t.tty"
    path.unlink(missing_ok=True)  # An earlier test may have used the launcher.
    place = {"socket": str(path), "rows": rows, "columns": columns}
    rig.start("t", line, terminal=place, **more)
    return rig.next()


def attach(rig: Rig) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(10)
    directory = os.open(rig.directory, os.O_RDONLY)
    connection.connect(f"/proc/self/fd/{directory}/t.tty")
    os.close(directory)
    return connection


def read_until(connection: socket.socket, end: str) -> str:
    text = b""
    while not text.endswith(end.encode()):
        data = connection.recv(4096)
        assert data, text
        text += data
    return text.decode()


def test_a_task_has_a_terminal_of_the_wanted_size(shared_held: Rig) -> None:
    assert (
        start(shared_held, "tty; stty size; test -t 0 -a -t 1 -a -t 2", 7, 70)["phase"] == "running"
    )
    assert shared_held.next()["exit_code"] == 0
    written = (shared_held.boxes / "t.stdout").read_bytes().decode()
    assert re.fullmatch(r"/dev/pts/\d+\r\n7 70\r\n", written)


def test_attached_agents_see_the_output_and_type(shared_held: Rig) -> None:
    start(shared_held, "echo ready; read line; stty size; echo got $line; exit 3")
    with closing(attach(shared_held)) as first, closing(attach(shared_held)) as second:
        assert read_until(first, "ready\r\n") == "ready\r\n"
        second.sendall(resize_frame(9, 90) + input_frame(b"hello\n"))
        for each in (first, second):
            assert read_until(each, "got hello\r\n").endswith("9 90\r\ngot hello\r\n")
            assert each.recv(1) == b""
    assert shared_held.next()["exit_code"] == 3
    assert (shared_held.boxes / "t.stdout").read_bytes().endswith(b"got hello\r\n")


def test_input_of_an_agent_that_has_left_already_reaches_the_task(shared_held: Rig) -> None:
    server = start(shared_held, "echo ready; read line; echo got $line")["pid"]
    with closing(attach(shared_held)) as watching:
        read_until(watching, "ready\r\n")
        os.kill(server, signal.SIGSTOP)
        with closing(attach(shared_held)) as hasty:
            hasty.sendall(input_frame(b"hello\n"))
        os.kill(server, signal.SIGCONT)
        read_until(watching, "got hello\r\n")


def test_ctrl_c_reaches_the_task(shared_held: Rig) -> None:
    start(shared_held, "trap 'echo caught; exit 4' INT; echo ready; while :; do sleep 0.01; done")
    with closing(attach(shared_held)) as agent:
        read_until(agent, "ready\r\n")
        agent.sendall(input_frame(b"\x03"))
        read_until(agent, "caught\r\n")
    assert shared_held.next()["exit_code"] == 4


def test_a_signal_terminates_the_task_and_is_reported(shared_held: Rig) -> None:
    start(shared_held, "echo ready; exec sleep 600")
    with closing(attach(shared_held)) as agent:
        read_until(agent, "ready\r\n")
        shared_held.say(type="SignalTask", launch="t", number=15, mark="")
        assert shared_held.next()["signal"] == 15


def test_a_terminal_works_without_agent_and_launcher(held: Rig) -> None:
    start(held, "read line; echo got $line")
    held.kill()
    held.run()
    held.connect()
    assert held.watch("t")["phase"] == "running"
    with closing(attach(held)) as agent:
        agent.sendall(input_frame(b"hello\n"))
        read_until(agent, "got hello\r\n")
    assert held.next()["phase"] in {"ended", "vanished"}


def test_an_agent_that_does_not_read_does_not_delay_the_task(shared_held: Rig) -> None:
    start(shared_held, "read line; head -c 3000000 /dev/zero | tr '\\0' x")
    with closing(attach(shared_held)) as lazy, closing(attach(shared_held)) as agent:
        agent.sendall(input_frame(b"go\n"))
        agent.close()
        assert shared_held.next()["exit_code"] == 0
        assert lazy.recv(1) != b""
    assert (shared_held.boxes / "t.stdout").stat().st_size > 3_000_000


def test_a_missing_program_is_reported(shared_held: Rig) -> None:
    failed = start(shared_held, "", program="/no/such/program")
    assert failed["phase"] == "failed"
    assert "No such file or directory: '/no/such/program'" in failed["reason"]


@pytest.mark.parametrize("namespaces", [[], ["pid"]])
def test_commands_in_the_task_have_its_environment(shared_held: Rig, namespaces: list[str]) -> None:
    if namespaces and not IS_ROOT:
        pytest.skip("only root can create namespaces")
    box = {"namespaces": namespaces}
    variables = {"PATH": os.environ["PATH"], "WORD": "hi"}
    pid = start(shared_held, "exec sleep 4711", environment=variables, restrictions=box)["pid"]
    task = context_of(pid)
    await_that(lambda: Path(f"/proc/{task.pid}/cmdline").read_bytes() == b"sleep\x004711\0")
    assert context_of(pid).environment[b"WORD"] == b"hi"
