"""The values of the policy as users write and read them."""

from typing import get_args, get_type_hints

import pytest

from trimast.master.leader.scheduler.memory.queue import QueuePolicy
from trimast.model.policy import DEFAULTS, ClusterPolicy, format_setting, parse_setting
from trimast.model.store_credentials import extract_credentials, parse_credentials, select_options

KEYS = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "a=b"}


@pytest.mark.parametrize("name", [name for name, default in DEFAULTS.items() if default != ""])
def test_a_listed_value_can_be_set(name: str) -> None:
    assert parse_setting(name, format_setting(name, DEFAULTS[name]), b"") == DEFAULTS[name]


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("backups-kept", "1", "did you mean backups_kept"),
        ("log_level", "info", "a machine's settings file"),
        ("preempt", "yes", "preempt: must be true or false"),
        ("jobs_max", "1d", "jobs_max: must be an integer"),
        ("jobs_max", str(2**63), "must be at most"),
        ("heartbeat_ms", "soon", "is not a valid duration"),
        ("job_bytes_max", "2X", "is not a valid size"),
        ("credentials", "hunter2", "line 1: expected"),
        ("backup_credentials", "\nPATH=hunter2", "line 2: expected VARIABLE=value"),
    ],
)
def test_an_invalid_value_is_refused_without_quoting_a_secret(
    name: str, text: str, message: str
) -> None:
    with pytest.raises(ValueError, match=message) as refused:
        parse_setting(name, text, b"")
    assert "hunter2" not in str(refused.value)


def test_each_order_of_the_queue_can_be_chosen() -> None:
    _, choices = get_args(get_type_hints(ClusterPolicy, include_extras=True)["job_order"])
    with pytest.raises(ValueError, match=f"one of {', '.join(QueuePolicy)}, not"):
        choices.check("job_order", "")


def test_only_lasting_keys_of_the_store_are_taken_from_the_environment() -> None:
    text = extract_credentials("s3://bucket", KEYS | {"HOME": "/root"})
    options = select_options("s3://bucket", parse_credentials(text))
    assert options == {"access_key_id": "id", "secret_access_key": "a=b"}
    assert not extract_credentials("s3://bucket", KEYS | {"AWS_SESSION_TOKEN": "brief"})
    assert not extract_credentials("s3://bucket", {"AWS_REGION": "eu-west-1"})
    assert not extract_credentials("file:///backups", KEYS)
