"""A project with a real model runs on agents that have none of its files or packages.

These tests need the package index and the model hub.
"""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.remote_cluster import (
    COMMAND_TIMEOUT_S,
    RemoteCluster,
    finish,
    network_variables,
    start_remote_cluster,
)
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import needs_file_system
from tests.harness.wheel import build_wheel
from trimast.jobs.environments.inputs import OWN_PYTHON

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200), needs_file_system("ext4")]

TEXTS = 3_000
RUN_SWEEP = "python sweep.py --multirun hydra/launcher=trimast +x=1"
PYPROJECT = """
[project]
name = "embedder"
version = "0.1"
requires-python = "=={python}.*"
dependencies = ["huggingface-hub", "numpy", "safetensors", "tokenizers>=0.20,<1", "trimast[dask]"]

[project.optional-dependencies]
workflows = ["trimast[hydra,snakemake]"]

[build-system]
requires = ["setuptools"]
build-backend = "setuptools.build_meta"

[tool.uv]
environments = ["sys_platform == 'linux'"]
sources.trimast.path = "../{wheel}"
"""
PACKAGE = """
import functools, os, uuid
from pathlib import Path

@functools.cache
def load():
    import huggingface_hub, safetensors.numpy, tokenizers

    repository = "sentence-transformers/all-MiniLM-L6-v2"
    download = functools.partial(huggingface_hub.hf_hub_download, repository)
    model = download("model.safetensors")
    weights = safetensors.numpy.load_file(model)["embeddings.word_embeddings.weight"]
    tokenizer = tokenizers.Tokenizer.from_file(download("tokenizer.json"))
    origin = {
        "agent": os.environ.get("MESOS_AGENT_ID"),
        "download": os.stat(model).st_mtime_ns,
        "load": uuid.uuid4().hex,
    }
    return weights, tokenizer, origin

def embed(batch):
    weights, tokenizer, origin = load()
    texts = Path("data/texts.txt").read_text().splitlines()[batch::100]
    vectors = [weights[list(tokenizer.encode(text).ids)].mean(0).tolist() for text in texts]
    return {"vectors": vectors, **origin}
"""
MAIN = """
import json, sys
import trimast.jobs
from embedder import embed

env = {variables!r}
batches = range(100)
match sys.argv[1]:
    case "local":
        results = list(map(embed, batches))
    case "map":
        results = trimast.jobs.map(embed, batches, env=env)
    case "instances":
        results = trimast.jobs.map(embed, batches, env=env, chunk=1)
    case "each-agent":
        results = trimast.jobs.map(embed, batches[:2], env=env, max_per_agent=1)
    case "dask":
        from distributed import Client
        from trimast.dask import TrimastCluster

        with TrimastCluster(4, env=env) as cluster, Client(cluster) as client:
            client.wait_for_workers(4, 400)
            results = client.gather(client.map(embed, batches))
print(json.dumps(results))
"""
OWNER = """
import json, os, subprocess, sys
from pathlib import Path
import trimast.jobs

def leave_tokens(_):
    for cache in (Path(os.environ["XDG_CACHE_HOME"]), Path.home() / ".cache"):
        (cache / "hub").mkdir(parents=True, exist_ok=True)
        (cache / "hub/token").write_text("marker")
    Path("kept").touch()
    assert not Path(".env").stat().st_size
    name = subprocess.check_output("whoami", text=True).strip()
    return name, sys.prefix, os.environ["XDG_CACHE_HOME"]

[result] = trimast.jobs.map(leave_tokens, [0], name="tokens")
job = trimast.jobs.Job("tokens")
job.wait()
print(json.dumps([*result, [path.name for path in job.fetch("../fetched")]]))
"""
SUBMIT = """
import sys
import submitit

def find_prefix():
    import embedder

    return sys.prefix

print(submitit.AutoExecutor("logs", cluster="trimast").submit(find_prefix).result())
"""
SWEEP = """
import hydra

@hydra.main()
def main(config):
    import embedder, sys

    with open("prefix", "w") as file:
        file.write(sys.prefix)

main()
"""
SNAKEFILE = """
rule prefix:
    output: "prefix"
    shell: "python -c 'import embedder, sys; print(sys.prefix)' > {output}"
"""


@pytest.fixture(scope="module")
def remote(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RemoteCluster]:
    with start_remote_cluster() as started:
        laptop = started.laptop
        wheel = build_wheel(tmp_path_factory)
        shutil.copy(wheel, laptop.home)
        texts = (f"Machine {n} has run {n % 17} jobs today." for n in range(TEXTS))
        laptop.write("data/texts.txt", "\n".join(texts))
        laptop.write("pyproject.toml", PYPROJECT.format(python=OWN_PYTHON, wheel=wheel.name))
        laptop.write("src/embedder/__init__.py", PACKAGE)
        laptop.write("main.py", MAIN.format(variables=network_variables()))
        laptop.write(".env", "TOKEN=marker")
        laptop.write("submit.py", SUBMIT)
        laptop.write("sweep.py", SWEEP)
        laptop.write("Snakefile", SNAKEFILE)
        laptop.run("uv sync --quiet --extra workflows")
        yield started


@pytest.fixture(scope="module")
def local_vectors(remote: RemoteCluster) -> list[list[float]]:
    vectors = vectors_of(json.loads(remote.laptop.run("python main.py local")))
    assert len({tuple(vector) for vector in vectors}) == TEXTS
    return vectors


def vectors_of(results: list[dict[str, Any]]) -> list[list[float]]:
    return [vector for result in results for vector in result["vectors"]]


def find_in_cache(agent: Path, user: str, pattern: str) -> list[Path]:
    return list(agent.glob(f"agent/*/caches/{user}.*/{pattern}"))


def test_100_instances_cause_one_build_and_one_download_on_each_agent(
    remote: RemoteCluster, local_vectors: list[list[float]]
) -> None:
    remote.log_in("ada")
    expected_builds = [remote.count_builds(agent) + 1 for agent in remote.agents]
    results = json.loads(remote.laptop.run("python main.py instances", "ada"))
    assert vectors_of(results) == local_vectors
    assert len({result["load"] for result in results}) == 100
    assert len({result["agent"] for result in results}) == 2
    assert len({(result["agent"], result["download"]) for result in results}) == 2
    assert [remote.count_builds(agent) for agent in remote.agents] == expected_builds


@pytest.mark.parametrize("engine", ["map", "dask"])
def test_the_first_attempt_survives_a_failover_and_a_power_cut_during_a_build(
    remote: RemoteCluster, local_vectors: list[list[float]], engine: str
) -> None:
    user = f"user-of-{engine}"
    remote.log_in(user)
    agent = remote.agents[0]
    with remote.laptop.begin(f"python main.py {engine}", user) as program:

        def has_unpacked_a_package() -> bool:
            assert program.poll() is None
            return bool(find_in_cache(agent, user, "builds/downloads/uv/archive-*/*"))

        assert eventually(has_unpacked_a_package, COMMAND_TIMEOUT_S)
        remote.cut_power()
        assert not find_in_cache(agent, user, "environments/*.ready")
        remote.cluster.restart_leader()
        remote.restore_power()
        results = json.loads(finish(program))
    assert vectors_of(results) == local_vectors
    assert len({result["load"] for result in results}) <= 4, "one for each worker"

    # Retries avoid the agent that lost power, so it may not have replaced its partial build yet.
    results = json.loads(remote.laptop.run("python main.py each-agent", user))
    assert len({result["agent"] for result in results}) == 2
    assert vectors_of(results) == local_vectors[: 2 * TEXTS // 100]
    assert remote.count_builds(agent) == 1


def test_environments_and_caches_are_private_and_never_results(remote: RemoteCluster) -> None:
    remote.log_in("bob")
    remote.log_in("eve")
    remote.laptop.write("owner.py", OWNER)
    name, environment, cache, fetched = json.loads(remote.laptop.run("python owner.py", "bob"))
    assert name == "bob"
    assert "kept" in fetched
    assert "token" not in fetched
    attempts = [
        f"cat {environment}/pyvenv.cfg",
        f"touch {environment}/marker",
        f"cat {cache}/hub/token",
        f"touch {cache}/marker",
        f"mv {cache} {cache}.moved",
        f"ls {remote.laptop.project}",
    ]
    script = "; ".join(["exec 2>&1", *attempts, "true"])
    assert remote.laptop.run(f"trimast run -- cat {cache}/hub/token", "bob").strip() == "marker"
    output = remote.laptop.run(f"trimast run -- sh -c '{script}'", "eve")
    assert output.count("Permission denied") == len(attempts), output


def test_a_workflow_tool_names_the_directory_that_agents_lack(remote: RemoteCluster) -> None:
    remote.log_in("kim")
    project = remote.laptop.project
    output = remote.laptop.run(f"! {RUN_SWEEP},2 2>&1", "kim")
    assert output.count(f"so the agents must share {project} with") == 1, output
    assert f"must be able to enter it: {project}" in output


@pytest.mark.parametrize(
    ("user", "command"),
    [
        pytest.param("sue", "python submit.py > prefix", id="submitit"),
        pytest.param("hal", RUN_SWEEP, id="hydra"),
        pytest.param("sam", "snakemake --executor trimast --jobs 1", id="snakemake"),
    ],
)
def test_workflow_tools_need_a_shared_directory_but_no_shared_packages(
    remote: RemoteCluster, user: str, command: str
) -> None:
    remote.log_in(user)
    shared = remote.cluster.directory / f"shared-with-{user}"
    shared.mkdir()
    shared.chmod(0o777)
    enter = f"umask 0; cp submit.py sweep.py Snakefile {shared}; cd {shared}"
    output = remote.laptop.run(f"exec 2>&1; {enter}; {command}", user)
    assert output.count(f"so the agents must share {shared} with") == 1, output
    assert f"/caches/{user}." in (shared / "prefix").read_text()
