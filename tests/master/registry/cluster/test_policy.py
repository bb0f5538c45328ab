"""The policy in the registry, and how the files of the masters become one."""

from typing import Any

import pytest

from tests.harness.registry.story import Story
from trimast.master.migrations.lost_settings import presume_lost_settings
from trimast.master.registry.cluster.policy import (
    BACKUP_SECRET,
    AdoptPolicy,
    SetPolicy,
    merge_files,
)
from trimast.master.registry.outcome import APPLIED
from trimast.master.registry.records import PolicyRecord
from trimast.master.registry.snapshot import capture
from trimast.master.registry.state import RegistryState
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.model.passwords import parse_passwords
from trimast.model.policy import ClusterPolicy
from trimast.model.refusal import Refused
from trimast.model.units import DAY_MS

PASSWORDS = parse_passwords("ann s3cret", b"salt")


def test_equal_files_give_their_values_without_a_conflict() -> None:
    file: dict[str, Any] = {"preempt": True, "credentials": PASSWORDS}
    merged = merge_files({"m1": file, "m2": file | {"backups_kept": 24}})
    assert merged == PolicyRecord(
        (("backups_kept", 24), ("credentials", PASSWORDS), ("preempt", True))
    )


@pytest.mark.parametrize(
    ("name", "values", "chosen"),
    [
        ("results", (None, "s3://a", "s3://b"), "s3://a"),
        ("credentials", (None, PASSWORDS), PASSWORDS),
        ("preempt", (False, True), False),
        ("user_jobs_max", (None, 5, 7), 7),
        ("history_retention_ms", (None, 365 * DAY_MS, 200 * DAY_MS), 365 * DAY_MS),
        ("agent_retention_ms", (DAY_MS, None), 14 * DAY_MS),
        ("backups_kept", (2, 2, None), 24),
    ],
)
def test_a_difference_is_named_and_deletes_nothing(
    name: str, values: tuple[Any, ...], chosen: Any
) -> None:
    files = {
        f"m{number}": {} if value is None else {name: value}
        for number, value in enumerate(values, 1)
    }
    merged = merge_files(files)
    assert merged.values == ((name, chosen),)
    [(conflict, description)] = merged.conflicts
    assert conflict == name
    assert all(f"{master} had" in description for master in files)


def test_valid_files_give_a_valid_policy() -> None:
    slow = {"agent_ping_ms": 20_000, "agent_timeout_ms": 40_000}
    merged = merge_files({"m1": {"agent_timeout_ms": 6_000}, "m2": slow})
    ClusterPolicy.from_values(dict(merged.values)).check()


def test_a_policy_is_adopted_once_and_a_change_settles_its_conflict() -> None:
    story = Story()
    assert isinstance(story.decide(SetPolicy("preempt", True)), Refused)
    first = merge_files({"m1": {"preempt": True, "jobs_max": 7}, "m2": {}})
    assert story.decide(AdoptPolicy(first)) is APPLIED
    assert isinstance(story.decide(AdoptPolicy(PolicyRecord())), Refused)
    story.decide(SetPolicy("preempt"))
    assert story.state.policy == PolicyRecord((("jobs_max", 7),), first.conflicts[:1])


def test_the_keys_of_the_backup_store_are_a_secret() -> None:
    story = Story()
    story.decide(AdoptPolicy(PolicyRecord(), b"first"))
    assert story.state.secrets[BACKUP_SECRET].sealed == b"first"
    change = SetPolicy("backup_credentials", sealed_credentials=b"second")
    story.decide(change)
    assert story.state.secrets[BACKUP_SECRET].sealed == b"second"
    assert str(change) == "set backup_credentials"
    story.decide(SetPolicy("backup_credentials"))
    assert not story.state.secrets


@pytest.mark.parametrize("policy", [None, PolicyRecord(), PolicyRecord((("c", PASSWORDS),))])
def test_a_snapshot_has_the_policy_only_once_it_is_adopted(policy: PolicyRecord | None) -> None:
    chunks = list(snapshot_chunks(capture(RegistryState(policy=policy))))
    assert any(b"policy" in chunk for chunk in chunks) == (policy is not None)
    decoder = SnapshotDecoder()
    for chunk in chunks:
        decoder.take(chunk)
    assert decoder.state.policy == policy


def test_lost_settings_are_asked_for_and_nothing_expires_meanwhile() -> None:
    record = presume_lost_settings()
    policy = ClusterPolicy.from_values(dict(record.values))
    assert min(policy.history_retention_ms, policy.agent_retention_ms) > 10_000 * DAY_MS
    assert dict(record.conflicts).keys() >= {*dict(record.values), "results", "credentials"}
