"""The verdict about the audit logs of all masters."""

from trimast.cli.auth.audit import AgentReplies, Verdict, common_range, verdict, verdict_of_agents
from trimast.net.client.responses import AuditCheck


def reply(first: int = 1, last: int = 9, digest: bytes = b"d", *errors: str) -> AuditCheck:
    return AuditCheck(
        errors=list(errors),
        lines=3,
        first_index=first,
        last_index=last,
        digest=digest.hex(),
        is_partial=False,
        copy_error="",
    )


def test_logs_are_compared_where_all_have_entries() -> None:
    empty: AuditCheck = {**reply(0, 0), "lines": 0}
    assert common_range({"m1": reply(1, 9), "m2": reply(5, 8), "m3": empty}) == (5, 8)
    assert common_range({"m1": reply(1, 4), "m2": reply(5, 8)}) is None
    assert common_range({"m1": reply(), "m2": None}) is None


def test_unchanged_logs_are_good() -> None:
    replies = {"m1": reply(), "m2": reply()}
    assert verdict(replies, (1, 9), replies) == Verdict(
        (
            "m1: complete and unchanged, 3 entries, log index 1 to 9",
            "m2: complete and unchanged, 3 entries, log index 1 to 9",
            "m1, m2: the same entries from log index 1 to 9",
        ),
        (),
    )


def test_a_partial_log_is_never_called_complete() -> None:
    replies: dict[str, AuditCheck] = {
        "m1": {**reply(3), "is_partial": True},
        "m2": {**reply(5), "is_partial": True, "copy_error": "it is copying"},
        "m3": reply(5),
    }
    assert verdict(replies, None, {}) == Verdict(
        ("m1: unchanged but partial, 3 entries, log index 3 to 9; others are missing",),
        ("m2: PARTIAL: it is copying", "m3: PARTIAL: other masters have earlier entries"),
    )


def test_changed_logs_different_logs_and_missing_responses_are_bad() -> None:
    changed = {"m1": reply(1, 9, b"d", "line 3: it has no digest"), "m2": None}
    assert verdict(changed, None, {}).bad == (
        "m1: CHANGED: line 3: it has no digest",
        "m2: NOT CHECKED: no response",
    )
    replies = {"m1": reply(digest=b"x"), "m2": reply(), "m3": reply()}
    [different] = verdict(replies, (1, 9), replies).bad
    assert different == "DIFFERENT entries from log index 1 to 9: m2, m3 | m1"


def test_agents_are_named_if_they_are_changed_or_unresponsive() -> None:
    responses = AgentReplies({"S1": (3, ()), "S2": (4, ("line 3",)), "S4": (5, ())}, {"S3": "gone"})
    assert verdict_of_agents(responses) == Verdict(
        ("agents: 2 unchanged, 8 entries",),
        ("agent S2: CHANGED: line 3", "agent S3: NOT CHECKED: gone"),
    )
    assert verdict_of_agents(AgentReplies({}, {})) == Verdict((), ())
