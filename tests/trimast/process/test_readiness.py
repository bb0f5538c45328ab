"""Notifications to systemd."""

import asyncio
import json
import os
import socket
from pathlib import Path

from trimast.process.readiness import SystemdNotify, write_ready_file


def listener(path: Path) -> socket.socket:
    hears = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    hears.bind(str(path))
    hears.settimeout(10)
    return hears


def test_systemd_receives_ready_then_watchdog_pings_then_stopping(tmp_path: Path) -> None:
    async def main() -> None:
        notify = SystemdNotify(
            {
                "NOTIFY_SOCKET": str(tmp_path / "s"),
                "WATCHDOG_USEC": "30000",
                "WATCHDOG_PID": str(os.getpid()),
            }
        )
        with listener(tmp_path / "s") as hears:
            notify.ready()
            heard = [await asyncio.to_thread(hears.recv, 99) for _ in range(4)]
            assert heard == [b"READY=1", b"WATCHDOG=1", b"WATCHDOG=1", b"WATCHDOG=1"]
            notify.stop()
            notify.stopping()
            while (said := hears.recv(99)) == b"WATCHDOG=1":
                pass
            assert said == b"STOPPING=1"

    asyncio.run(main())


def test_without_a_watchdog_there_are_no_pings(tmp_path: Path) -> None:
    async def main() -> None:
        place = {"NOTIFY_SOCKET": f"@trimast-test-{os.getpid()}"}
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as hears:
            hears.bind(f"\0trimast-test-{os.getpid()}")
            for more in ({}, {"WATCHDOG_USEC": "1000", "WATCHDOG_PID": "1"}):
                SystemdNotify(place | more).ready()
                assert hears.recv(99) == b"READY=1"
            hears.setblocking(False)
            await asyncio.sleep(0)
            try:
                said = hears.recv(99)
            except BlockingIOError:
                said = b""
            assert said == b""

    asyncio.run(main())


def test_without_systemd_nothing_is_sent(tmp_path: Path) -> None:
    async def main() -> None:
        for place in ({}, {"NOTIFY_SOCKET": str(tmp_path / "nobody")}):
            notify = SystemdNotify(place)
            notify.ready()
            notify.stopping()
            notify.stop()

    asyncio.run(main())


def test_the_ready_file_is_replaced_atomically(tmp_path: Path) -> None:
    path = tmp_path / "ready"
    write_ready_file(path, id=None, http="127.0.0.1:5051")
    facts = {"id": None, "http": "127.0.0.1:5051", "pid": os.getpid()}
    assert json.loads(path.read_text()) == facts
    write_ready_file(path, id="agent-1", http="127.0.0.1:5051")
    assert json.loads(path.read_text()) == facts | {"id": "agent-1"}
    assert [file.name for file in tmp_path.iterdir()] == ["ready"]
