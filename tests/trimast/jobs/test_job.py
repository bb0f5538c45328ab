"""Names and descriptions of jobs from Python."""

import inspect
from pathlib import Path
from typing import Any

import pytest

from trimast.jobs import NoLeader, submit
from trimast.jobs.description import new_name
from trimast.jobs.keywords import description
from trimast.model.jobs.names import validate_job_name
from trimast.model.jobs.spec import ClientJobSpec


@pytest.mark.parametrize(
    ("command", "stem"),
    [
        (["./simulate", "-x"], "simulate"),
        ("gzip file", "gzip"),
        (["train.sh"], "train"),
        (["/bin/ü"], "job"),
    ],
)
def test_a_job_is_named_after_its_program(command: str | list[str], stem: str) -> None:
    name = new_name(command)
    assert name.startswith(f"{stem}-")
    assert name != new_name(command)
    assert validate_job_name(name) is None


def test_fields_are_passed_on() -> None:
    fields = description(("a", "b"), name="job", count=3)
    assert fields == {"name": "job", "command": ["a", "b"], "count": 3}


def test_submit_lists_every_field_as_a_keyword() -> None:
    parameters = inspect.signature(submit).parameters
    assert set(parameters) == {*ClientJobSpec.__struct_fields__, "masters", "check_index", "owner"}
    assert (parameters["cpus"].default, parameters["retries"].default) == (0.1, None)


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"command": []}, "command: must be a string, or a list of strings"),
        ({"command": 3}, "command: must be a string, or a list of strings"),
        ({"clean": "no"}, "clean: must be true or false, not 'no'"),
        ({"items": []}, "items: is empty, so there is nothing to do"),
        ({"items": 3}, "items: must be a list with one value per instance, not 3"),
        ({"items": "abc"}, "items: must be a list with one value per instance, not 'abc'"),
    ],
)
def test_an_invalid_job_is_not_sent(fields: dict[str, Any], message: str) -> None:
    arguments: dict[str, Any] = {"command": "echo {}", "name": "job", **fields}
    with pytest.raises(ValueError, match=message):
        submit(masters="127.0.0.1:1", **arguments)


def test_without_any_cluster_the_error_says_how_to_start_one(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr("trimast.jobs.masters.GUESSED_ADDRESSES", ("127.0.0.1:1",))
    with pytest.raises(NoLeader, match="start one with `trimast up`"):
        submit("true")


@pytest.mark.parametrize(
    ("command", "stem"),
    [
        ("./bin/train.py --key hunter2", "train"),
        ("PGPASSWORD=hunter2 psql", "job"),
        ("KEY='hunter2 x' psql", "job"),
        ("https://ann:hunter2@example.org/x", "job"),
        ("psql;hunter2", "job"),
        (["curl -u ann:hunter2"], "job"),
    ],
)
def test_a_generated_name_has_only_the_program(command, stem):
    assert new_name(command).rpartition("-")[0] == stem
