"""The messages between an agent and its launcher: their frames, validation and recorded bytes."""

from pathlib import Path
from typing import get_args

import pytest
from msgspec.structs import replace

from tests.harness.launcher.rig import launch_id
from tests.harness.recorded_bytes import assert_as_recorded
from trimast.agent.launcher import messages as msg
from trimast.agent.launcher.bridge import Bridge
from trimast.agent.launcher.cgroups.interface import Bounds, Usage
from trimast.agent.launcher.journal import (
    LaunchEnded,
    LaunchForgotten,
    LaunchSignalled,
    LaunchStarted,
)
from trimast.agent.launcher.json_codec import Decoder, encode
from trimast.agent.launcher.orphans import OrphanExit
from trimast.agent.launcher.wire import MESSAGE_BYTES_MAX, ORDERS, REPORTS, FrameReader, to_frame

Message = msg.Order | msg.Report | msg.TerminalMessage
RECORDED = Path(__file__).parent / "recorded"
LAUNCH = launch_id("t")
BOUNDS = Bounds(102, 5_000, 2**64, 32, 100, ((195, 0),))
START = msg.StartTask(LAUNCH, "/bin/sh", ("sh",), {"A": "1"}, "/box", "out", "err", None)
MESSAGES: list[Message] = [
    msg.Hello(),
    START,
    replace(START, directory="/caf\udce9", environment={"\udcff": "ü\ud800\0"}, bounds=BOUNDS),
    replace(
        START,
        user=(1, 2, (3,)),
        restrictions=msg.Restrictions(((7, 2**64 - 1, None),), (0,), ("pid",), True),
        cgroup="g",
        bounds=BOUNDS,
        terminal=msg.Terminal("/tty", 24, 80),
        own_shm=True,
        own_tmp="/box/.tmp",
        predecessor=launch_id("s"),
        bridge=Bridge("c", "/cni", ("{}",), "/address"),
    ),
    msg.CancelStart(LAUNCH),
    msg.WatchTask(LAUNCH, 7, 8, "boot", "/box", "g"),
    msg.SignalTask(LAUNCH, 15, "by_order"),
    msg.PauseTask(LAUNCH, True),
    msg.HoldStill(LAUNCH, is_still=True),
    msg.RenewLease(120.5, (LAUNCH,)),
    replace(START, lease=msg.Lease(120.5, "/pid", 121.0, 2.5, True)),
    msg.ResizeTask(LAUNCH, BOUNDS),
    msg.StartExec(1, LAUNCH, "sh", ("sh",), None, "/box", None, (3, None, 5), ("HOME",)),
    msg.SignalExec(3),
    msg.GetUsage(),
    msg.ListTasks(),
    msg.ForgetTasks((LAUNCH,)),
    msg.Detach(),
    msg.Shutdown(),
    msg.Greeting(1, 5, ("journal at byte 0",), "process", "no cgroups", True),
    msg.TaskReport(LAUNCH, msg.LaunchPhase.ENDED, 7, 8, "boot", None, 9, "", "by_order", (1, 2, 3)),
    msg.ExecReport(1, msg.LaunchPhase.FAILED, reason="no", errno=2, at="program"),
    msg.TaskList((LAUNCH,), ()),
    msg.UsageReport(5.0, ((LAUNCH, Usage(1.5, 0.5, 0.25, 100, None, 200, 300, 3)),)),
    msg.TerminalInput(b"\0\xff"),
    msg.TerminalResize(24, 80),
    msg.ShortageReport(LAUNCH, msg.Shortage(5.0, True)),
]
STORED = [
    LaunchStarted(LAUNCH, 11, 1, "boot", "/box", "g", "5-6"),
    LaunchSignalled(LAUNCH, "by_order"),
    LaunchEnded(LAUNCH, msg.LaunchPhase.ENDED, None, 9, "", (1, 2, 3)),
    LaunchForgotten(LAUNCH),
    OrphanExit("boot", -9),
]


@pytest.mark.parametrize("size", [1, 3, 7, 1000])
def test_messages_arrive_as_they_were_sent(size: int) -> None:
    data = b"".join(map(to_frame, MESSAGES))
    reader = FrameReader(Decoder[Message](Message))
    read = [m for at in range(0, len(data), size) for m in reader.feed(data[at : at + size])]
    assert read == MESSAGES


def test_messages_and_records_are_written_as_recorded() -> None:
    assert {type(message) for message in MESSAGES} == set(get_args(Message))
    written = [(type(value).__name__, encode(value)) for value in (*MESSAGES, *STORED)]
    assert_as_recorded(RECORDED / "values", written)


def test_fields_that_a_later_release_appends_are_ignored() -> None:
    assert REPORTS.decode(b'["TaskList",[],[],"new"]') == msg.TaskList((), ())


@pytest.mark.parametrize(
    "body",
    [
        b"{",
        b"[]",
        b"\xff",
        b'["Dance"]',
        b'{"do":"hello","version":2}',
        b'["StartTask",[["f","t"],1]]',
        b'["CancelStart","t"]',
        b'["SignalTask",[["f","t"],1],"9",""]',
        b'["SignalTask",[["f","\\udcff"],1],"9",""]',
    ],
)
def test_invalid_orders_are_refused(body: bytes) -> None:
    with pytest.raises(msg.BadMessage):
        FrameReader(ORDERS).feed(len(body).to_bytes(4, "big") + body)


def test_a_message_that_is_too_long_is_neither_sent_nor_received() -> None:
    with pytest.raises(msg.BadMessage):
        to_frame(replace(START, program="x" * MESSAGE_BYTES_MAX))
    with pytest.raises(msg.BadMessage):
        FrameReader(ORDERS).feed((MESSAGE_BYTES_MAX + 1).to_bytes(4, "big"))
