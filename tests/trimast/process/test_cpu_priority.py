"""A process that waits long for a CPU raises its priority, if it may."""

import os
import threading

import pytest

from trimast.process.cpu_priority import CpuPriority, reset_priority


@pytest.mark.parametrize(("nice", "wait_s", "expected"), [(0, 0.5, -15), (0, 0.05, 0), (5, 0.5, 5)])
def test_only_a_long_wait_at_the_default_priority_raises_it(
    nice: int, wait_s: float, expected: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    values = {threading.get_native_id(): nice}
    monkeypatch.setattr(os, "getpriority", lambda _which, _who: nice)
    monkeypatch.setattr(os, "setpriority", lambda _which, who, value: values.update({who: value}))
    CpuPriority().on_cpu_wait(wait_s)
    assert values[threading.get_native_id()] == expected


def test_a_process_without_the_privilege_tries_once(monkeypatch: pytest.MonkeyPatch) -> None:
    attempts = []

    def refuse(_which: int, _who: int, value: int) -> None:
        attempts.append(value)
        raise PermissionError

    monkeypatch.setattr(os, "getpriority", lambda _which, _who: 0)
    monkeypatch.setattr(os, "setpriority", refuse)
    priority = CpuPriority()
    priority.on_cpu_wait(1.0)
    priority.on_cpu_wait(1.0)
    assert attempts == [-15]


@pytest.mark.parametrize(("inherited", "expected"), [(-15, 0), (5, 5)])
def test_children_lose_only_a_raised_priority(
    inherited: int, expected: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    values = {7: inherited}
    monkeypatch.setattr(os, "getpriority", lambda _which, who: values[who])
    monkeypatch.setattr(os, "setpriority", lambda _which, who, value: values.update({who: value}))
    reset_priority(7)
    assert values[7] == expected
