"""Reads the reports and the output of a real launcher's tasks."""

from typing import Any

from tests.harness.launcher.rig import Plain, Rig


def report(rig: Rig, launch: str, phase: str = "ended") -> Plain:
    return next(n for n in iter(rig.next, None) if (n["launch"], n["phase"]) == (launch, phase))


def output(rig: Rig, name: str) -> str:
    return (rig.boxes / f"{name}.stdout").read_text().strip()


def next_exit(rig: Rig) -> dict[str, Any]:
    while (news := rig.next())["phase"] == "running":
        pass
    return news
