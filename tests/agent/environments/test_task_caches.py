"""Tasks get the cache of their user, and no cache is a result."""

import threading
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent import job_tasks, one_agent
from tests.harness.agent.one_agent import AGENT, task_info
from trimast.agent.core.effects import StartProcess
from trimast.agent.environments.activation import Activation, record_activation
from trimast.agent.environments.caches import UserCaches
from trimast.agent.runtime.isolation import NO_ISOLATION
from trimast.agent.runtime.preparation import LaunchPreparer
from trimast.agent.sandbox.contents import Contents
from trimast.agent.sandbox.output_files import read_results
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.command import CommandInfo
from trimast.model.ids import TaskKey


@pytest.mark.parametrize(
    ("key", "variable", "has_cache"),
    [
        (job_tasks.KEY, "OTHER", True),
        (job_tasks.KEY, "HOME", False),
        (job_tasks.KEY, "XDG_CACHE_HOME", False),
        (one_agent.KEY, "OTHER", False),
    ],
)
def test_a_job_gets_the_cache_unless_it_names_another(
    tmp_path: Path, key: TaskKey, variable: str, has_cache: bool
) -> None:
    unused: Any = None
    preparer = LaunchPreparer(
        Sandboxes(tmp_path / "sandboxes", owner_of=lambda *_: "ann"),
        NO_ISOLATION,
        has_cgroups=lambda: False,
        for_container=unused,
        for_bridge=unused,
        terminals=unused,
        secrets=unused,
        caches=UserCaches(tmp_path / "caches", "boot"),
    )
    task = replace(task_info(key), command=CommandInfo("true", environment=((variable, ""),)))
    start, _ = preparer.prepare(StartProcess(AGENT, key, 7, task, ""))
    cache = start.environment.get("XDG_CACHE_HOME", "")
    assert cache.startswith(f"{tmp_path}/caches/ann.") is has_cache
    assert ("XDG_CACHE_HOME" in start.environment) is has_cache
    assert (
        start.environment.get("TORCHINDUCTOR_CACHE_DIR") == f"{cache}/torchinductor"
    ) is has_cache


@pytest.mark.parametrize(
    ("pattern", "outputs", "cached"),
    [
        ("*", (), set()),
        ("*", ("*",), set()),
        ("*.json", (), set()),
        ("*", ("*.json", ".cache/model*"), {".cache/model.json"}),
    ],
)
def test_a_cache_in_a_sandbox_is_a_result_only_by_its_name(
    tmp_path: Path, pattern: str, outputs: tuple[str, ...], cached: set[str]
) -> None:
    (tmp_path / ".cache").mkdir()
    for path in (".cache/token.json", ".cache/model.json", "cache.json"):
        (tmp_path / path).touch()
    files = read_results(tmp_path, pattern, threading.Lock(), outputs)
    assert {fields["path"] for fields, _ in files} == {"cache.json", *cached}
    assert not Contents(outputs).covers(".cache/*")


def test_the_bytecode_of_a_project_is_no_result(tmp_path: Path) -> None:
    sandbox = tmp_path / "1"
    (sandbox / "src/__pycache__").mkdir(parents=True)
    (sandbox / "src/__pycache__/own.pyc").touch()
    (sandbox / "model").touch()
    record_activation(sandbox, Activation("digest", "/venv", ()))
    files = read_results(sandbox, "*", threading.Lock(), ())
    assert [fields["path"] for fields, _ in files] == ["model"]
