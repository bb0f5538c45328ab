"""Clients that fail to prove who they are have to wait."""

import pytest

from trimast.edge.access import failed_attempts
from trimast.edge.access.failed_attempts import BURST_MAX, EVERY_S, FailedAttempts


class Clock:
    now_s = 1_000.0

    def __call__(self) -> float:
        return self.now_s


def test_an_address_may_fail_often_at_once_and_then_slowly() -> None:
    clock = Clock()
    attempts = FailedAttempts(clock)
    for _ in range(BURST_MAX):
        assert attempts.wait_s("10.0.0.1") == 0
        attempts.note("10.0.0.1")
    assert attempts.wait_s("10.0.0.1") == EVERY_S
    assert attempts.wait_s("10.0.0.2") == 0
    clock.now_s += EVERY_S
    assert attempts.wait_s("10.0.0.1") == 0
    attempts.note("10.0.0.1")
    assert attempts.wait_s("10.0.0.1") == EVERY_S


def test_the_addresses_of_an_ipv6_network_count_as_one() -> None:
    attempts = FailedAttempts(Clock())
    for number in range(BURST_MAX):
        attempts.note(f"2001:db8::{number:x}")
    assert attempts.wait_s("2001:db8::ffff") > 0
    assert attempts.wait_s("2001:db8:0:1::1") == 0


def test_quiet_addresses_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_attempts, "ADDRESSES_MAX", 2)
    attempts = FailedAttempts(Clock())
    for address in ("10.0.0.1", "10.0.0.2", "10.0.0.1", "10.0.0.3"):
        for _ in range(BURST_MAX):
            attempts.note(address)
    waits = [attempts.wait_s(f"10.0.0.{number}") > 0 for number in (1, 2, 3)]
    assert waits == [True, False, True]
