"""Descriptions of jobs: defaults, all fields, and errors that name the field."""

from typing import Any

import pytest

from trimast.model.attributes import Attribute
from trimast.model.job import Constraint
from trimast.model.job_choices import Placement
from trimast.model.job_text import constraint_from_text, job_from_fields
from trimast.model.resources import Resources

LEAST = {"name": "j", "command": ["true"]}


def test_a_command_is_enough() -> None:
    job = job_from_fields(LEAST)
    assert (job.count, job.retries, job.lost_after_ms) == (1, 0, 28_000)
    assert job.placement is Placement.PACK
    assert job.template.resources == Resources.of({"cpus": 100, "mem": 32_000})
    assert (job.template.command.value, job.template.command.shell) == ("true", False)


def test_services_have_other_defaults() -> None:
    job = job_from_fields({**LEAST, "service": True})
    assert (job.retries, job.lost_after_ms, job.placement) == (None, 13_000, Placement.SPREAD)


def test_all_fields_are_read() -> None:
    job = job_from_fields(
        {
            "name": "train",
            "command": "echo $X",
            "env": {"X": "1"},
            "cpus": 2,
            "mem_mib": 100,
            "resources": "gpus:1",
            "count": 5,
            "at_once": 2,
            "retries": "always",
            "max_failed": 3,
            "lost_after": "never",
            "time_limit": "2h",
            "kill_grace_ms": 500,
            "priority": -5,
            "where": ["rack=r1", "os!=old", "ssd"],
            "place": "balance",
            "per_agent": 1,
            "role": "team",
            "labels": {"a": "b"},
            "uris": ["https://h/x", {"value": "https://h/y", "cache": True}],
            "health": {"http": "/ready", "port": 80, "interval": "5s", "failures": 2},
        }
    )
    assert job.template.resources == Resources.of({"cpus": 2000, "mem": 100_000, "gpus": 1000})
    assert (job.template.max_completion_ms, job.template.kill_grace_ms) == (7_200_000, 500)
    assert (job.retries, job.lost_after_ms, job.at_once) == (None, None, 2)
    assert job.where == (Constraint("rack", "r1"), Constraint("os", "old", True), Constraint("ssd"))
    assert job.template.health_check is not None
    assert job.template.health_check.check.interval_ms == 5_000
    assert job.template.command.uris[1].cache


@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ({"command": None}, "command: is missing"),
        ({"command": []}, "command: must not be empty"),
        ({"cuont": 3}, "there is no field cuont; did you mean 'count'"),
        ({"count": 0}, "count: must be a whole number from 1 to 1000000, not 0"),
        ({"count": True}, "count: must be a whole number"),
        ({"cpus": -1}, "cpus: must be a number that is not negative"),
        ({"time_limit": "soon"}, "time_limit: 'soon' is no duration"),
        ({"place": "best"}, "place: must be one of pack, spread, balance"),
        ({"where": ["=x"]}, "where: '=x' is no constraint"),
        ({"items": ["a", "b"], "count": 3}, "count: is 3, but there are 2 items"),
        ({"name": "a/b"}, "name: may have letters"),
        ({"name": "a.1"}, "name: may have letters"),
        ({"env": {"A=": "x"}}, "env: 'A=' is no valid name"),
        ({"command": ["a\0"]}, "command: 'a\\x00' has a NUL character"),
        ({"command": ["cat", "caf\udce9"]}, "command: must be valid UTF-8, not 'caf\\udce9'"),
        ({"env": {"A": "x" * 131_070}}, "env: A has 131072 bytes; Linux allows 131071"),
        ({"items": ["a", "x" * 131_100]}, "items: number 1 has 131113 bytes"),
        ({"items": ["\0"]}, "items: number 0 has a NUL character"),
        ({"network": ["none"]}, "network: must be a text"),
        ({"cron": ["@daily"]}, "cron: must be a table"),
        ({"uris": ["gopher://x"]}, "uris: uri 'gopher://x' has the scheme"),
        ({"health": {"http": "/"}}, "health: port: is missing"),
        ({"health": {"htp": "/", "port": 1}}, "there is no field health.htp"),
        ({"health": {"http": "/", "port": "PORT"}}, "must be a number, because `ports` is 0"),
        ({"ports": 2, "health": {"port": "PORT2"}}, "health.port: must be one of PORT, PORT1"),
        ({"ports": 21}, "ports: must be a whole number from 0 to 20"),
        ({"ports": 1, "network": "none"}, "ports: the instances have no network"),
        ({"ports": 1, "resources": "ports:[1-1]"}, "ports: cannot be combined with"),
        ({"cron": "0 0 * *"}, "cron: '0 0 * *' must have five fields"),
        ({"cron": {"at": "@daily", "overlap": "no"}}, "cron.overlap: must be one of skip, both"),
        ({"cron": {"at": "@daily", "late_max": "1s"}}, "cron: late_max: must be at least 1m"),
        ({"cron": "@daily", "service": True}, "cron: a service runs all the time"),
        ({"together": True, "count": 201}, "together: at most 200 instances"),
        ({"together": True, "count": 3, "at_once": 2}, "at_once: 2 is too few to start 3 together"),
        ({"update": {"at_once": 0}}, "update.at_once: must be a whole number from 1"),
        ({"service": True, "count": 10_001}, "a service has at most 10000 instances"),
    ],
)
def test_an_error_names_the_field(fields: dict[str, Any], fault: str) -> None:
    with pytest.raises(ValueError, match=r".") as raised:
        job_from_fields({**LEAST, **fields})
    assert fault in str(raised.value)


@pytest.mark.parametrize(
    ("text", "is_accepted"),
    [("rack=r1", True), ("rack=r2", False), ("rack!=r1", False), ("ssd", False), ("!ssd", True)],
)
def test_constraints_compare_attributes(text: str, is_accepted: bool) -> None:
    attributes = (Attribute("rack", "r1"), Attribute("generation", "3"))
    assert constraint_from_text(text).accepts(attributes) is is_accepted
    assert constraint_from_text(str(constraint_from_text(text))) == constraint_from_text(text)


@pytest.mark.parametrize(
    ("health", "position"),
    [({"http": "/"}, 0), ({"port": "PORT1"}, 1), ({"port": 80}, None), ({"command": "x"}, None)],
)
def test_a_health_check_probes_a_port_of_the_instance(
    health: dict[str, Any], position: int | None
) -> None:
    assert job_from_fields({**LEAST, "ports": 2, "health": health}).health_port == position
