"""Descriptions of jobs that a local cluster can run. Together they have every field."""

import copy
from collections.abc import Mapping
from random import Random
from typing import Any, Final

from tests.harness.agent.job_tasks import ENVIRONMENT, ENVIRONMENT_URI

_SMALL: Final = {"cpus": 0.01, "memory": 1}
JOBS: Final[tuple[Mapping[str, Any], ...]] = (
    {"command": ["true"]},
    {
        "command": 'echo "$A" $TRIMAST_ITEM',
        "items": ["one", "two"],
        "count": 2,
        "max_parallel": 1,
        "resources": "disk:1",
        "env": {"A": "b"},
        "user": "root",
        "labels": {"a": "b"},
        "retries": 1,
        "max_failed": 1,
        "time_limit": "10s",
        "kill_signal": "SIGUSR1",
        "kill_grace": "1s",
        "memory_limit": 64,
        "lost_after": "1m",
        "priority": 3,
        "constraints": ["rack!=r1", "!ssd"],
        "strategy": "balance",
        "max_per_agent": 5,
        "role": "*",
    },
    {
        "command": "sleep 5",
        "service": True,
        "ports": 2,
        "update": {"max_parallel": 1, "min_healthy_time": "1s"},
        "health": {
            "http": "/ready",
            "port": "PORT1",
            "delay": "1s",
            "interval": "1s",
            "timeout": "1s",
            "failures": 2,
            "grace": "2s",
        },
    },
    {
        "command": ["true"],
        "resources": {"disk": 1},
        "cron": {
            "schedule": "* * * * *",
            "time_zone": "UTC",
            "overlap": "allow",
            "max_delay": "1h",
        },
        "uris": ["file:///etc/hostname", {"value": "file:///etc/hosts", "extract": False}],
    },
    {"command": ["true"], "count": 2, "gang": True, "network": "none", "image": "busybox"},
    {"command": "sleep 5", "health": {"command": "true"}},
    {"command": "echo {a} {b}", "items": [{"a": "x y"}], "grid": {"b": [1, 2]}},
    {
        "command": ["echo", "{}"],
        "array": "1-3:2%1",
        "user": "nobody",  # A mutated path must not overwrite the files of this machine.
        "cwd": ".",
        "output": "{}.out",
        "error": "%j.err",
        "stdin": True,
        "gpus": 0,
    },
    {"command": ["true"], "terminal": "80x24", "at_most_once": True},
    {"command": ["true"], "role": "team", "shared": True},
    {"command": "true", "after": ["lasting:any"]},
    {"command": "touch a", "outputs": ["a"], "results": "none", "checkpoint": "ckpt"},
    {"command": "true", "input_from": ["lasting"]},
    {"command": "true", "calls": 3, "oom_policy": "continue", "final_exit_codes": [42]},
    {"command": "sleep 5", "service": True, "scale": {"min": 1, "max": 2, "cpu": 0.5}},
    {"image": "busybox", "args": ["true"], "publish": [8000], "volumes": ["/nowhere:/data:ro"]},
    {"command": "true", "nodes": 2, "ntasks": 3},
    {"command": "true", "exclusive": True, "inherited_env": {"LANG": "C"}},
    {"command": "true", "uses": ["web"]},
    {"command": "sleep 5", "service": True, "every_agent": True},
    {"command": "true", "replace": True, "begin": "2020-01-01T00:00:00Z"},
    {"command": "true", "notify": ["ann@example.org"], "notify_on": ["fail"]},
    {"command": "true", "secrets": ["PASSWORD"]},
    {
        "command": "true",
        "uris": [ENVIRONMENT_URI],
        "environment": {
            "digest": ENVIRONMENT["digest"],
            "python": "3",
            "import_paths": ["src"],
            # Agents that can import the module need no archive.
            "shared_python": "/usr/bin/python3",
            "shared_module": "json",
        },
        "provenance": {"commit": "0" * 40, "files": {"a.py": 1}, "packages": ["six==1.16.0"]},
    },
)


def valid_job(random: Random) -> dict[str, Any]:
    """One of them, with a name of its own."""
    job = copy.deepcopy(random.choice(JOBS))
    return {"name": f"job-{random.randrange(10**9)}", **_SMALL, **job}
