"""A real launcher, controlled over its socket."""

import json
import os
import select
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from tests.harness.launcher.rig import Plain, Rig, await_that, launch_id
from trimast.agent.launcher.launch import Launch, report_of
from trimast.agent.launcher.messages import LaunchPhase, TaskReport
from trimast.agent.launcher.processes import process_facts
from trimast.agent.launcher.server import DELAY_S, LOCK_NAME, Outbox
from trimast.agent.launcher.wire import REPORTS, SOCKET_NAME, FrameReader

RSS_KIB_MAX = 25 * 1024


def of(news: Plain) -> tuple[str, str, int | None, int | None]:
    return news["launch"], news["phase"], news["exit_code"], news["signal"]


def test_the_greeting_has_version_and_pid(rig: Rig) -> None:
    greeting = rig.connect()
    assert isinstance(greeting.pop("can_mount"), bool)  # It depends on the privileges.
    assert isinstance(greeting.pop("can_mount_sandbox"), bool)
    assert greeting == {
        "shortages": [],
        "type": "Greeting",
        "version": 1,
        "build": "",
        "holds_leases": True,
        "pid": rig.process.pid,
        "can_close_devices": False,
        "damage": [],
        "isolation": "process",
        "isolation_reason": "cgroups are disabled",
    }


def test_nothing_is_sent_before_the_greeting(rig: Rig) -> None:
    rig.start("t", "until test -e go; do sleep 0.01; done")
    rig.next()
    former, rig.connection = rig.connection, socket.socket(socket.AF_UNIX)
    directory = os.open(rig.directory, os.O_RDONLY)
    rig.connection.connect(f"/proc/self/fd/{directory}/{SOCKET_NAME}")
    os.close(directory)
    assert former is not None
    assert former.recv(100) == b"", "it has turned to the new one"
    former.close()
    (rig.boxes / "go").touch()
    journal = rig.directory / "journal"
    await_that(lambda: b"LaunchEnded" in journal.read_bytes())
    rig.reader = FrameReader(REPORTS)
    rig.say(type="Hello", version=1)
    assert rig.next()["type"] == "Greeting"


def test_only_its_own_user_can_connect(shared_rig: Rig) -> None:
    assert (shared_rig.directory / SOCKET_NAME).stat().st_mode & 0o777 == 0o600
    assert shared_rig.directory.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize(
    ("line", "exit_code", "by_signal"), [("exit 0", 0, None), ("exit 7", 7, None)]
)
def test_start_and_exit_of_a_task_are_reported(
    shared_rig: Rig, line: str, exit_code: int | None, by_signal: int | None
) -> None:
    shared_rig.start("t", line)
    assert of(shared_rig.next()) == ("t", "running", None, None)
    assert of(shared_rig.next()) == ("t", "ended", exit_code, by_signal)


def test_a_repeated_order_starts_nothing(shared_rig: Rig) -> None:
    for _ in range(3):
        shared_rig.start("t", "echo ran >> ledger")
    # An order that arrives a moment later, while the task runs, is answered with its state.
    before_the_end = list(iter(lambda: of(shared_rig.next())[1], "ended"))
    assert set(before_the_end) == {"running"}
    shared_rig.start("t", "echo ran >> ledger")
    assert of(shared_rig.next()) == ("t", "ended", 0, None)
    assert (shared_rig.boxes / "ledger").read_text() == "ran\n"


def test_a_repeated_order_among_many_starts_nothing(shared_rig: Rig) -> None:
    names = [name for number in range(150) for name in (f"t{number}", "again")]
    orders = [shared_rig.order(name, f"echo {name} >> ledger") for name in names]
    shared_rig.say_all(orders)
    ended: set[str] = set()
    while len(ended) < 151:
        news = shared_rig.next()
        if news["phase"] == "ended":
            ended.add(news["launch"])
    assert sorted((shared_rig.boxes / "ledger").read_text().split()) == sorted(ended)


def test_a_repeated_order_to_the_next_launcher_starts_nothing(rig: Rig) -> None:
    rig.start("t", "echo ran >> ledger")
    ended = [rig.next(), rig.next()][1]
    rig.kill()
    rig.run()
    rig.connect()
    rig.start("t", "echo ran >> ledger")
    assert rig.next() == ended
    assert (rig.boxes / "ledger").read_text() == "ran\n"


def test_all_exits_of_many_tasks_are_reported(shared_rig: Rig) -> None:
    names = {f"t{number}" for number in range(300)}
    for name in names:
        shared_rig.start(name, "exit 3")
    news = [of(shared_rig.next()) for _ in range(2 * len(names))]
    assert {n for n in news if n[1] == "ended"} == {(name, "ended", 3, None) for name in names}
    assert {n[0] for n in news if n[1] == "running"} == names


def test_an_exit_without_an_agent_is_reported_to_the_next_one(rig: Rig) -> None:
    rig.start("t", "until test -e go; do sleep 0.01; done; exit 9")
    assert rig.next()["phase"] == "running"
    assert rig.connection is not None
    rig.connection.close()
    (rig.boxes / "go").touch()
    journal = rig.directory / "journal"
    await_that(lambda: b"LaunchEnded" in journal.read_bytes())
    rig.connect()
    assert of(rig.watch("t")) == ("t", "ended", 9, None)


def test_the_next_launcher_reports_an_exit_until_it_is_forgotten(rig: Rig) -> None:
    rig.start("t", "kill -9 $$")
    assert of([rig.next(), rig.next()][1]) == ("t", "ended", None, 9)
    rig.kill()
    rig.run()
    rig.connect()
    assert of(rig.watch("t")) == ("t", "ended", None, 9)
    rig.say(type="ForgetTasks", launches=["t", "unknown"])
    assert rig.watch("t")["phase"] == "unknown"
    rig.kill()
    rig.run()
    rig.connect()
    assert rig.watch("t")["phase"] == "unknown"


def test_a_task_outlives_its_launcher_and_is_watched_by_the_next(rig: Rig) -> None:
    rig.start("t", "sleep 60 & until test -e go; do sleep 0.01; done")
    running = rig.next()
    rig.kill()
    rig.run()
    rig.connect()
    assert rig.watch("t") == running
    (rig.boxes / "go").touch()
    vanished = rig.next()
    assert (vanished["phase"], vanished["reason"]) == ("vanished", "launcher_died")


def test_a_task_that_exited_between_two_launchers_has_vanished(rig: Rig) -> None:
    rig.start("t", "exec sleep 60")
    pid = rig.next()["pid"]
    rig.kill()
    os.kill(pid, 9)
    rig.run()
    rig.connect()
    vanished = rig.watch("t")
    assert (vanished["phase"], vanished["reason"]) == ("vanished", "launcher_died")


def test_processes_of_another_boot_are_not_touched(rig: Rig) -> None:
    rig.start("t", "exec sleep 60")
    running = rig.next()
    place = (running["pid"], running["start_ticks"])
    vanished = rig.watch("u", *place, "another boot", "/another/box")
    assert (vanished["phase"], vanished["reason"]) == ("vanished", "machine_restarted")
    reused = rig.watch("v", place[0], place[1] - 1, running["boot_id"], "/another/box")
    assert (reused["phase"], reused["reason"]) == ("vanished", "launcher_died")
    rig.say(type="SignalTask", launch="u", number=9, mark="")
    rig.say(type="SignalTask", launch="v", number=9, mark="")
    assert rig.watch("t") == running
    facts = process_facts(running["pid"])
    assert facts is not None
    assert not facts.is_gone


def test_a_process_that_only_the_agent_has_recorded_is_watched(rig: Rig) -> None:
    rig.start("t", "exec sleep 60")
    running = rig.next()
    rig.kill()
    (rig.directory / "journal").unlink()
    rig.run()
    rig.connect()
    place = (running["pid"], running["start_ticks"], running["boot_id"])
    assert rig.watch("t", *place) == running
    rig.say(type="SignalTask", launch="t", number=15, mark="by_order")
    assert rig.next()["mark"] == "by_order"


def test_unread_orders_of_a_former_agent_are_dropped(rig: Rig) -> None:
    os.kill(rig.process.pid, signal.SIGSTOP)
    rig.start("t", "echo ran >> ledger")
    former = rig.connection
    rig.connection = socket.socket(socket.AF_UNIX)
    directory = os.open(rig.directory, os.O_RDONLY)
    rig.connection.connect(f"/proc/self/fd/{directory}/{SOCKET_NAME}")
    os.close(directory)
    rig.reader = FrameReader(REPORTS)
    rig.say(type="Hello", version=1)
    os.kill(rig.process.pid, signal.SIGCONT)
    assert rig.next()["type"] == "Greeting"
    # The launcher may have received either order first. Its current response is final.
    news = rig.watch("t")
    ran = (rig.boxes / "ledger").exists()
    assert (news["phase"] == "unknown") == (not ran) or news["phase"] in {"running", "ended"}
    assert former is not None
    former.close()


def test_an_invalid_message_only_closes_the_connection(rig: Rig) -> None:
    rig.start("t", "exec sleep 60")
    running = rig.next()
    rig.say(type="Dance")
    assert rig.connection is not None
    assert rig.connection.recv(100) == b""
    rig.connect()
    assert rig.watch("t") == running


def test_a_second_launcher_leaves_the_first_alone(rig: Rig) -> None:
    first = rig.process
    assert rig.run() == 0
    assert rig.process.wait() == 75
    rig.processes.pop().communicate()
    assert rig.process is first
    assert rig.connect()["pid"] == first.pid
    assert (rig.directory / LOCK_NAME).exists()


def test_an_idle_launcher_exits(tmp_path: Path) -> None:
    rig = Rig(tmp_path, idle_s=0.2)
    rig.connect()
    rig.start("t", "until test -e go; do sleep 0.01; done")
    rig.next()
    assert rig.connection is not None
    rig.connection.close()
    with pytest.raises(subprocess.TimeoutExpired):
        rig.process.wait(0.6)
    (rig.boxes / "go").touch()
    assert rig.process.wait(10) == 0
    rig.close()


def test_after_leave_the_launcher_exits_with_the_last_task(rig: Rig) -> None:
    rig.start("t", "until test -e go; do sleep 0.01; done")
    rig.next()
    rig.say(type="Detach")
    assert rig.connection is not None
    rig.connection.close()
    with pytest.raises(subprocess.TimeoutExpired):
        rig.process.wait(0.3)
    (rig.boxes / "go").touch()
    assert rig.process.wait(10) == 0


def test_the_end_order_kills_all_tasks(rig: Rig) -> None:
    rig.start("t", "trap '' TERM; sleep 60 & sleep 60")
    pid = rig.next()["pid"]
    rig.say(type="Shutdown")
    assert rig.process.wait(10) == 0
    assert process_facts(pid) is None


def test_the_launcher_needs_little_memory(rig: Rig) -> None:
    for number in range(100):
        rig.start(f"t{number}", "exec sleep 60")
        rig.next()
    status = Path(f"/proc/{rig.process.pid}/status").read_text()
    [rss] = [line.split()[1] for line in status.splitlines() if line.startswith("VmRSS")]
    assert int(rss) < RSS_KIB_MAX


def test_with_a_damaged_journal_unknown_tasks_have_vanished(rig: Rig) -> None:
    rig.start("t", "exit 3")
    rig.next()
    rig.next()
    rig.start("u", "exit 4")
    ended = [rig.next(), rig.next()][1]
    rig.kill()
    journal = rig.directory / "journal"
    data = bytearray(journal.read_bytes())
    data[40] ^= 1
    journal.write_bytes(data)
    rig.run()
    [damage] = rig.connect()["damage"]
    assert damage.startswith(f"{journal}.damaged-1 at byte 0")
    assert rig.watch("u") == ended
    unsure = rig.watch("v")
    assert (unsure["phase"], unsure["reason"]) == ("vanished", "records_damaged")


def test_an_agent_that_does_not_read_does_not_block_the_launcher(rig: Rig) -> None:
    rig.start("t", "until test -e go; do sleep 0.01; done")
    rig.next()
    for _ in range(2_000):
        rig.say(type="WatchTask", launch="t", pid=0, start_ticks=0, boot_id="", directory="")
    (rig.boxes / "go").touch()
    journal = rig.directory / "journal"
    await_that(lambda: b"LaunchEnded" in journal.read_bytes())
    assert rig.connection is not None
    assert select.select([rig.connection], [], [], 0)[0]
    log = [json.loads(line) for line in (rig.directory.parent / "log").read_text().splitlines()]
    assert log[0]["event"] == "launcher_started"


SOON_S = DELAY_S / 2


def running(name: str) -> TaskReport:
    return report_of(Launch(launch_id(name), LaunchPhase.RUNNING))


def exited(name: str) -> TaskReport:
    return report_of(Launch(launch_id(name), LaunchPhase.ENDED))


def after_a_start() -> Outbox:
    outbox = Outbox()
    outbox.record_start(launch_id("b"))
    outbox.add(running("b"), 0)
    return outbox


def test_tasks_of_frameworks_are_reported_at_once() -> None:
    outbox = Outbox()
    for report in (running("a"), exited("a")):
        outbox.add(report, 0)
        assert outbox.take(0) == [report]
    assert outbox.next_s() is None


def test_the_start_of_a_longer_task_is_reported_after_the_delay() -> None:
    outbox = after_a_start()
    assert outbox.next_s() == DELAY_S
    assert (outbox.take(DELAY_S), outbox.next_s()) == ([running("b")], None)


def test_an_exit_replaces_the_report_of_the_start() -> None:
    outbox = after_a_start()
    outbox.add(exited("b"), SOON_S)
    assert (outbox.take(SOON_S), outbox.next_s()) == ([exited("b")], None)
