"""A request is harmful if it makes a process fail, and not if the machine is busy."""

import pytest

from tests.fuzz.end_to_end.findings import Findings, Outcome
from tests.fuzz.end_to_end.fuzzed_cluster import LEADER_CHANGED
from tests.fuzz.end_to_end.requests import Change, HttpRequest
from tests.fuzz.end_to_end.sender import Response
from tests.fuzz.end_to_end.tracebacks import Traceback

REQUEST = HttpRequest(call="GET /x", change=Change("y", "odd"), method="GET", target="/x")
TRACEBACK = Traceback("master/x.py:1 in f", "ValueError")


@pytest.mark.parametrize(
    ("outcome", "is_harmful"),
    [
        (Outcome(REQUEST, Response("400"), None, 0.0, []), False),
        (Outcome(REQUEST, Response("500"), None, 0.0, []), True),
        (Outcome(REQUEST, Response("200"), None, 0.0, [TRACEBACK]), True),
        (Outcome(REQUEST, Response("200"), "m1 ended", 0.0, []), True),
        (Outcome(REQUEST, Response("200"), LEADER_CHANGED, 0.01, []), False),
        (Outcome(REQUEST, Response("no answer"), LEADER_CHANGED, 0.01, []), False),
        (Outcome(REQUEST, Response("200"), LEADER_CHANGED, 0.9, []), True),
    ],
)
def test_harm_is_recognised(outcome: Outcome, is_harmful: bool) -> None:
    assert outcome.is_harmful is is_harmful


def test_a_cause_is_reported_once_with_the_command_that_repeats_it(
    capsys: pytest.CaptureFixture[str],
) -> None:
    findings = Findings()
    for number in (5, 6):
        outcome = Outcome(REQUEST, Response("500"), None, 0.0, [TRACEBACK])
        findings.add_outcome(outcome, f"--seed 1 --only {number}")
    assert set(findings.texts) == {TRACEBACK.place}
    assert capsys.readouterr().out.count("--only 5") == 1
    assert not findings.has_new([TRACEBACK])
