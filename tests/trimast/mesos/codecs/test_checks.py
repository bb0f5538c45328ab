"""Conversion of checks, and errors in them."""

import pytest

from trimast.mesos.codecs.checks import (
    check_from_proto,
    check_result_from_proto,
    check_result_to_proto,
    check_to_proto,
    health_check_from_proto,
    health_check_to_proto,
)
from trimast.model.checks import Check, CheckResult, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

PROBES = [
    Probe(ProbeKind.COMMAND, CommandInfo("true")),
    Probe(ProbeKind.HTTP, port=80, path="/health"),
    Probe(ProbeKind.TCP, port=5432),
]


@pytest.mark.parametrize("probe", PROBES)
def test_checks_survive_encoding_and_decoding(probe: Probe) -> None:
    check = Check(probe, delay_ms=1_500, interval_ms=1, timeout_ms=0)
    assert check_from_proto(check_to_proto(check)) == check
    health = HealthCheck(check, failures_max=5, grace_ms=7)
    assert health_check_from_proto(health_check_to_proto(health)) == health


def test_a_health_check_has_a_scheme_and_accepted_statuses() -> None:
    probe = Probe(ProbeKind.HTTP, port=443, scheme="https", statuses=(200, 204))
    health = HealthCheck(Check(probe))
    assert health_check_from_proto(health_check_to_proto(health)) == health


def test_defaults_are_those_of_mesos() -> None:
    message = mesos_pb2.HealthCheck()
    message.http.port = 80
    found = health_check_from_proto(message)
    assert found == HealthCheck(Check(Probe(ProbeKind.HTTP, port=80)))
    assert (found.check.delay_ms, found.check.interval_ms) == (15_000, 10_000)
    assert (found.check.timeout_ms, found.failures_max, found.grace_ms) == (20_000, 3, 10_000)


@pytest.mark.parametrize(
    "result",
    [
        CheckResult(ProbeKind.COMMAND),
        CheckResult(ProbeKind.COMMAND, exit_code=0),
        CheckResult(ProbeKind.HTTP, status_code=404),
        CheckResult(ProbeKind.TCP, succeeded=False),
    ],
)
def test_results_survive_encoding_and_decoding(result: CheckResult) -> None:
    assert check_result_from_proto(check_result_to_proto(result)) == result


@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ({}, "HealthCheck must specify 'type'"),
        ({"type": 3}, "Expecting 'tcp' to be set for TCP health check"),
        ({"type": 3, "tcp": {"port": 70_000}}, "'port' to be from 1 to 65535, not 70000"),
        ({"http": {"port": 1, "scheme": "ftp"}}, "Unsupported HTTP health check scheme: 'ftp'"),
        ({"http": {"port": 1, "path": "x"}}, "The path 'x' of HTTP health check must start"),
        ({"http": {"port": 1}, "delay_seconds": -1}, "'delay_seconds' to be non-negative"),
        ({"http": {"port": 1}, "timeout_seconds": float("nan")}, "'timeout_seconds' to be non"),
        ({"command": {}}, "Health check's command has no value"),
    ],
)
def test_invalid_checks_are_refused_with_the_reason(fields: dict[str, object], fault: str) -> None:
    with pytest.raises(BadMessage, match=fault):
        health_check_from_proto(mesos_pb2.HealthCheck(**fields))  # type: ignore[arg-type]
    with pytest.raises(BadMessage, match="CheckInfo must specify 'type'"):
        check_from_proto(mesos_pb2.CheckInfo())


def test_times_of_more_than_a_year_are_shortened() -> None:
    message = mesos_pb2.HealthCheck(grace_period_seconds=2**31 - 1)
    message.http.port = 80
    assert health_check_from_proto(message).grace_ms == 365 * 86_400_000


def test_settings_for_another_type_are_ignored() -> None:
    message = mesos_pb2.HealthCheck(type=mesos_pb2.HealthCheck.TCP)
    message.tcp.port, message.http.port = 1, 2
    assert health_check_from_proto(message).check.probe == Probe(ProbeKind.TCP, port=1)
