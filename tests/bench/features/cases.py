"""The cases. Each yields the seconds of Trimast and of a baseline, for as many rounds as needed."""

import json
import sys
import time
from collections.abc import Callable, Generator
from contextlib import closing
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple

from tests.bench import hyperqueue
from tests.bench.checkpoints.move import time_copy, time_move
from tests.bench.features import inputs
from tests.bench.features.baselines import time_mails, time_pipe, time_request, time_xargs
from tests.bench.features.inputs import Results
from tests.bench.features.station import Interface, Station
from tests.harness.company_ca import create_private_tls
from tests.harness.conditions import eventually
from tests.harness.programs import mail_server
from trimast.model.units import MIB
from trimast.process.uv import find_uv

CLI, PYTHON, HTTP = Interface
_Rounds = Generator[tuple[float, float]]
_Produce = Callable[[Station, int], Results]
_PACKAGES: Final = {1: ["six"], 2: ["numpy", "pandas"]}
_POOL: Final = (
    "import multiprocessing as m; assert len(m.get_context('fork').Pool(2).map(abs, range({}))) > 0"
)


class Case(NamedTuple):
    """A feature.

    Attributes:
        sizes: A small and a large input, in `unit`.
        target: The highest acceptable ratio for the large input, or None.
    """

    measure: Callable[[Station, Interface, int], _Rounds]
    interfaces: tuple[Interface, ...]
    sizes: tuple[int, ...]
    unit: str
    baseline: str
    target: float | None = None


def array(station: Station, interface: Interface, size: int) -> _Rounds:
    has_peer = hyperqueue.is_installed()
    while True:
        _, timing = station.submit(interface, command=["/bin/true"], count=size, cpus=0.25)
        if has_peer:
            baseline_s = hyperqueue.run_tasks(["/bin/true"], size, station.empty).elapsed_s
        else:
            baseline_s = time_xargs(station, size)
        yield timing.took_s, baseline_s


def first_project(station: Station, interface: Interface, size: int) -> _Rounds:
    for seed in count(size + 100_000 * list(Interface).index(interface)):
        project = inputs.write_project(station, size, seed)
        yield station.time_start(interface, project, project="."), time_pipe(station, project)


def known_project(station: Station, interface: Interface, size: int) -> _Rounds:
    project = inputs.write_project(station, size, seed=0)
    station.time_start(interface, project, project=".")
    while True:
        yield station.time_start(interface, project, project="."), time_pipe(station, project)


def send_file(station: Station, interface: Interface, size: int) -> _Rounds:
    while True:
        data = inputs.write_data(station, size) / "data"
        if interface is HTTP:
            upload = station.http("/v1/files?replicate=true", "-X", "POST", "-T", data)
            uri = {"value": f"trimast:#sha256={json.loads(upload.output)['sha256']}"}
            took_s = upload.took_s + station.time_start(HTTP, uris=[uri | {"output_file": "data"}])
        else:
            took_s = station.time_start(interface, files=[str(data)])
        yield took_s, time_pipe(station, data.parent)


def fetch(produce: _Produce, station: Station, interface: Interface, size: int) -> _Rounds:
    job, files = produce(station, size)
    while True:
        target = station.new_directory()
        if interface is CLI:
            timing = station.cli("job", "fetch", job, target)
        elif interface is PYTHON:
            timing = station.python(f"Job({job!r}).fetch({str(target)!r})")
        else:
            path = f"/v1/jobs/{job}/instances/0/download?path=data"
            timing = station.http(path, "--output", target / "data")
        yield timing.took_s, time_pipe(station, files)


def take_input(produce: _Produce, station: Station, interface: Interface, size: int) -> _Rounds:
    job, files = produce(station, size)
    while True:
        yield station.time_start(interface, input_from=[job]), time_pipe(station, files)


def read(
    produce: _Produce, ways: tuple[str, str, str], station: Station, interface: Interface, size: int
) -> _Rounds:
    job, files = produce(station, size)
    while True:
        yield _use(station, interface, ways, job), time_pipe(station, files)


def query(ways: tuple[str, str, str], station: Station, interface: Interface, size: int) -> _Rounds:
    job = inputs.run_instances(station, size).job
    while True:
        yield _use(station, interface, ways, job), time_request(station, interface)


def _use(station: Station, interface: Interface, ways: tuple[str, str, str], job: str) -> float:
    """Time one of a command, a Python expression and a path, in which `{}` is the job."""
    command, expression, path = (way.format(job) for way in ways)
    if interface is CLI:
        return station.cli(*command.split()).took_s
    return (station.python(expression) if interface is PYTHON else station.http(path)).took_s


def with_queue(
    ways: tuple[str, str, str], station: Station, interface: Interface, size: int
) -> _Rounds:
    label = _submit_waiting(station, PYTHON, size)[0]
    try:
        while True:
            yield _use(station, interface, ways, label), time_request(station, interface)
    finally:
        station.cli("cancel", "--label", f"batch={label}", "--yes")


def submit_batch(station: Station, interface: Interface, size: int) -> _Rounds:
    while True:
        label, took_s = _submit_waiting(station, interface, size)
        station.cli("cancel", "--label", f"batch={label}", "--yes")
        yield took_s, time_request(station, interface)


def _submit_waiting(
    station: Station, interface: Interface, size: int, **fields: object
) -> tuple[str, float]:
    """Submit jobs that no agent can run, and return their label and the seconds."""
    label = station.new_name()
    job = {"command": ["true"], "constraints": ["rack=none"], "labels": {"batch": label}}
    jobs = [job | fields | {"name": f"{label}-{number}"} for number in range(size)]
    path = station.new_directory() / "jobs.jsonl"
    path.write_text("\n".join(map(json.dumps, jobs)))
    if interface is CLI:
        return label, station.cli("submit", path).took_s
    code = f"import json; submit_all(json.loads(line) for line in open({str(path)!r}))"
    return label, station.python(code).took_s


def report_usage(station: Station, interface: Interface, size: int) -> _Rounds:
    inputs.run_jobs(station, size)
    while True:
        yield _use(station, interface, _USAGE, ""), time_request(station, interface)


def grant(station: Station, _interface: Interface, size: int) -> _Rounds:
    admin = Station(station.cluster, "admin")
    while True:
        path = f"/v1/grants/{station.new_name()}-[1-{size}]"
        timing = admin.http(path, "-X", "PUT", "--json", '{"level": "viewer"}')
        yield timing.took_s, station.http(f"/health?[1-{size}]").took_s
        admin.http(path, "-X", "DELETE")


def first_start(station: Station, interface: Interface, size: int) -> _Rounds:
    project = station.new_directory()
    table = f'name = "study"\nversion = "1"\ndependencies = {json.dumps(_PACKAGES[size])}'
    (project / "pyproject.toml").write_text(f"[project]\n{table}\n")
    station.run(find_uv(), "lock", "--no-cache", directory=project)
    while True:
        newcomer = station.log_in_newcomer()  # Users share neither environments nor caches.
        took_s = newcomer.time_start(interface, project, project=".")
        venv = f"UV_PROJECT_ENVIRONMENT={station.new_directory()}"
        uv = (find_uv(), "sync", "--frozen", "--cache-dir", station.new_directory())
        yield took_s, station.run("env", venv, *uv, directory=project).took_s


def map_calls(station: Station, _interface: Interface, size: int) -> _Rounds:
    code = f"assert len(map(abs, range({size}), progress=False)) == {size}"
    while True:
        timing = station.python(code, station.new_directory())
        yield timing.took_s, station.run(sys.executable, "-c", _POOL.format(size)).took_s


def move_checkpoint(station: Station, _interface: Interface, size: int) -> _Rounds:
    cluster = station.cluster
    (inputs.write_data(station, size) / "data").replace(cluster.scratch / "weights")
    while True:
        yield time_move(cluster, station.new_name()), time_copy(cluster, size * MIB)


def gather_files(station: Station, interface: Interface, size: int) -> _Rounds:
    files = inputs.run_with_files(station, size).directory
    step = f"srun -r1 -n1 sh -c '{inputs.describe_files(size)}'"
    command = ["bash", "-c", f"TIMEFORMAT=%R; (time {step}) 2>&1"]
    while True:
        name, _ = station.submit(interface, command=command, nodes=2, cpus=0.25, project="none")
        yield float(station.cli("logs", f"{name}.0").output), time_pipe(station, files)


def replace_job(station: Station, interface: Interface, size: int) -> _Rounds:
    name = station.new_name()
    ways = (
        "submit --name {} --replace --cpus 0.25 -- true",
        "submit(['true'], name='{}', replace=True, cpus=0.25)",
        "",
    )
    while True:
        station.submit(HTTP, name=name, command=["true"], cpus=0.25, count=size, replace=True)
        took_s = _use(station, interface, ways, name)
        station.cli("job", "wait", name)
        yield took_s, time_request(station, interface)


def trigger_job(station: Station, interface: Interface, size: int) -> _Rounds:
    name = station.new_name()
    cron = ("--name", name, "--cron", "0 0 1 1 *", "--count", str(size), "--cpus", "0.25")
    station.cli("submit", *cron, "--", "true")
    while True:
        if interface is HTTP:
            took_s = station.http(f"/v1/jobs/{name}/trigger", "-X", "POST").took_s
        else:
            took_s = _use(station, interface, ("job trigger {}", "Job('{}').trigger()", ""), name)
        assert eventually(lambda: not json.loads(station.cli("tasks", "--json").output), 120)
        yield took_s, time_request(station, interface)


def run_everywhere(station: Station, interface: Interface, size: int) -> _Rounds:
    while True:
        name = station.new_name()
        marks = station.cluster.scratch / name
        script = f"mkdir -p {marks}; mktemp -p {marks}; exec sleep 600"
        job = {"name": name, "command": script, "service": True, "every_agent": True}
        if interface is CLI:
            options = ("--name", name, "--service", "--every-agent")
            timing = station.cli("submit", *options, "--", "sh", "-c", script)
        elif interface is PYTHON:
            timing = station.python(f"submit(**{job!r})")
        else:
            timing = station.http("/v1/jobs", "--data", json.dumps(job))
        assert eventually(partial(_has_entries, marks, size))
        ended_s = max(mark.stat().st_mtime for mark in marks.iterdir())
        station.cli("cancel", name)
        yield ended_s - timing.began_s, time_request(station, interface)


def _has_entries(directory: Path, size: int) -> bool:
    return len(list(directory.glob("*"))) == size


def notify(station: Station, interface: Interface, size: int) -> _Rounds:
    """Time from the cancellation of waiting jobs until the last of their mails has arrived."""
    admin = Station(station.cluster, "admin")
    directory = admin.new_directory()
    (directory / "login").touch(0o600)
    (directory / "login").write_text(f"{mail_server.USER} {mail_server.PASSWORD}")
    with closing(mail_server.MailServer(create_private_tls(directory))) as server:
        server.start()
        admin.cli("config", "set", "notify_ca_file", directory / "ca.pem")
        admin.cli("config", "set", "mail_server", server.url)
        admin.cli("config", "set", "mail_credentials", directory / "login")
        while True:
            server.messages.clear()
            fields = {"notify": ["ada@example.org"], "notify_on": ["end"]}
            label, _ = _submit_waiting(station, interface, size, **fields)
            began_s = station.cli("cancel", "--label", f"batch={label}", "--yes").began_s
            assert eventually(lambda: len(server.messages) == size, 600, every_s=0.005)
            yield time.time() - began_s, time_mails(server, directory / "ca.pem")


def back_up(station: Station, interface: Interface, size: int) -> _Rounds:
    inputs.run_instances(station, size)
    admin = Station(station.cluster, "admin")
    while True:
        target = station.new_directory() / "backup"
        if interface is CLI:
            timing = admin.cli("backup", "--out", target)
        else:
            timing = admin.http("/v1/backups", "-X", "POST", "--output", target)
        yield timing.took_s, time_pipe(station, station.cluster.masters[0] / "master/data")


_ALL: Final = (CLI, PYTHON, HTTP)
_CLIENTS: Final = (CLI, PYTHON)
_INSTANCES: Final = (10, 10_000), "instances"
_FILES: Final = (10, 20_000), "files"
_DATA: Final = (1, 500), "MiB"
_LOG: Final = ("logs {}", "Job('{}').outputs()", "/v1/jobs/{}/instances/0/download?path=stdout")
_OUTPUTS: Final = ("logs {}", "Job('{}').outputs()", "")
_TABLE: Final = ("job results {} --csv", "Job('{}').table()", "/v1/jobs/{}/results")
_SHOW: Final = ("job show {}", "Job('{}').progress", "/v1/jobs/{}")
_ATTEMPTS: Final = ("job attempts {}", "Job('{}').attempts", "/v1/jobs/{}/attempts")
_LIST: Final = ("jobs --label batch={}", "list_jobs()", "/v1/jobs?label=batch={}")
_STATUS: Final = ("status", "", "/v1/status/cluster")
_USAGE: Final = ("usage --by job", "", "/v1/usage?by=job&limit=1000")

CASES: Final = {
    "array": Case(array, _ALL, (1, 2_000), "instances", "HyperQueue or xargs", 1),
    "project": Case(first_project, _CLIENTS, (20, 5_000), "files", "pipe", 4),
    "project-again": Case(known_project, _CLIENTS, (20, 5_000), "files", "pipe", 2.5),
    "file": Case(send_file, _ALL, *_DATA, "pipe"),
    "fetch-instances": Case(
        partial(fetch, inputs.run_instances), _CLIENTS, *_INSTANCES, "pipe", 2.5
    ),
    "fetch-files": Case(partial(fetch, inputs.run_with_files), _CLIENTS, *_FILES, "pipe", 2),
    "fetch-data": Case(partial(fetch, inputs.run_with_data), _ALL, *_DATA, "pipe"),
    "input-instances": Case(partial(take_input, inputs.run_instances), _ALL, *_INSTANCES, "pipe"),
    "input-files": Case(partial(take_input, inputs.run_with_files), _ALL, *_FILES, "pipe"),
    "input-data": Case(partial(take_input, inputs.run_with_data), _ALL, *_DATA, "pipe"),
    "log": Case(partial(read, inputs.run_with_log, _LOG), _ALL, (10, 2_000_000), "lines", "pipe"),
    "outputs": Case(partial(read, inputs.run_instances, _OUTPUTS), _CLIENTS, *_INSTANCES, "pipe"),
    "table": Case(partial(read, inputs.run_instances, _TABLE), _ALL, *_INSTANCES, "pipe"),
    "show": Case(partial(query, _SHOW), _ALL, *_INSTANCES, "one request"),
    "attempts": Case(partial(query, _ATTEMPTS), _ALL, *_INSTANCES, "one request"),
    "batch": Case(submit_batch, _CLIENTS, (1, 2_000), "jobs", "one request"),
    "list": Case(partial(with_queue, _LIST), _ALL, (10, 2_000), "jobs", "one request"),
    "status": Case(partial(with_queue, _STATUS), (CLI, HTTP), (10, 2_000), "jobs", "one request"),
    "usage": Case(report_usage, (CLI, HTTP), (450, 4_500), "rows", "one request"),
    "grants": Case(grant, (HTTP,), (150, 1_500), "users", "as many requests"),
    "step": Case(gather_files, _CLIENTS, *_FILES, "pipe"),
    "replace": Case(replace_job, _CLIENTS, (1, 1_000), "instances", "one request"),
    "trigger": Case(trigger_job, _ALL, (1, 1_000), "instances", "one request"),
    "every-agent": Case(run_everywhere, _ALL, (2,), "agents", "one request"),
    "notify": Case(notify, (CLI,), (1, 500), "mails", "smtplib"),
    "backup": Case(back_up, (CLI, HTTP), *_INSTANCES, "pipe"),
    "environment": Case(first_start, _CLIENTS, (1, 2), "packages", "uv", 3.2),
    "map": Case(map_calls, (PYTHON,), (10, 10_000), "calls", "multiprocessing"),
    "checkpoint": Case(move_checkpoint, (CLI,), (1, 1_024), "MiB", "copy with fsync"),
}
