"""Runs commands inside a task of a real launcher."""

import os
from typing import Any

from tests.harness.launcher.rig import Plain, Rig

HELD = "exec sleep 600"


def begin(rig: Rig, line: str, number: int = 1, **more: Any) -> Plain:
    """Run a command in the task t. Return the first report about it."""
    order = {
        "launch": "t",
        "number": number,
        "program": "/bin/sh",
        "arguments": ["sh", "-c", line],
        "environment": None,
        "directory": str(rig.boxes),
        "user": None,
        "files": [None, None, None],
        **more,
    }
    rig.say(type="StartExec", **order)
    return rig.next()


def output(rig: Rig, line: str, **more: Any) -> str:
    """Return the output of a command that must succeed."""
    reading, writing = os.pipe()
    nothing = os.open(os.devnull, os.O_RDWR)
    try:
        news = begin(rig, line, files=[nothing, writing, writing], **more)
        assert news["phase"] == "running", news
        os.close(writing)
        with os.fdopen(reading) as file:
            text = file.read()
    finally:
        os.close(nothing)
    assert (news := rig.next())["phase"] == "ended"
    assert news["code"] == 0, text
    return text


def start(rig: Rig, line: str = HELD, **more: Any) -> Plain:
    rig.start("t", line, **more)
    news = rig.next()
    assert news["phase"] == "running"
    return news
