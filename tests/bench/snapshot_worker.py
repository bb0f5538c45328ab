"""One step of `tests.bench.snapshots`, run as a script in the checkout that it measures.

That checkout may be an older one, with another layout. So classes and functions are looked up by
their names, and nothing is imported from `tests`.
"""

import gc
import importlib
import json
import re
import sys
import time
from pathlib import Path
from typing import Any, Final

TASKS_PER_AGENT: Final = 100
SNAPSHOT: Final = "snapshot"
PREFIX: Final = "trimast." if Path("trimast/master").exists() else ""
"""In a checkout of 1.0.0, `master` is a top-level package."""


def find(package: str, *names: str) -> Any:
    """Return the class or function of the checkout that has one of these names."""
    pattern = re.compile(rf"^(?:class|def) ({'|'.join(names)})\b", re.MULTILINE)
    for path in sorted(Path(package).rglob("*.py")):
        if found := pattern.search(path.read_text(encoding="utf-8")):
            module_name = ".".join(path.with_suffix("").parts)
            module = importlib.import_module(PREFIX + module_name.removeprefix(PREFIX))
            return getattr(module, found[1])
    raise LookupError(f"{package} defines none of {names}")


def resident_bytes() -> int:
    status = Path("/proc/self/status").read_text(encoding="ascii")
    return int(status.partition("VmRSS:")[2].split()[0]) * 1024


def fill(registry: Any, tasks: int, kind: str) -> None:
    """Apply the commands for running tasks of a framework or of a job, as a follower does."""
    encode, entry = find("master", "command_to_bytes"), find("master", "Entry")
    launch = find("master/registry", "LaunchTask")
    report = find("master/registry", "UpdateTaskStatus", "ReportTask")
    acknowledge = find("master/registry", "AcknowledgeStatusUpdate", "AcknowledgeReport")
    admit_agent = find("master/registry", "AdmitAgent")
    names = "Resources AgentInfo FrameworkInfo TaskInfo CommandInfo StatusUpdate"
    resources, agent, framework, task, command, update = (
        find("trimast/model", name) for name in names.split()
    )
    running = find("trimast/model", "TaskState").RUNNING
    source = find("trimast/model", "StatusSource").AGENT
    index, now_ms, owner = 0, 1_700_000_000_000, "0b6f2c1e-3-F1"

    def apply(change: Any) -> int:
        nonlocal index
        index += 1
        outcome = registry.apply(index, encode(entry(0, now_ms + index, change)))
        assert type(outcome).__name__ == "Applied", outcome
        return index

    apply(find("master/registry", "AdmitFramework")(owner, framework("bench")))
    machine = resources.of({"cpus": 128_000, "mem": 512_000_000})
    wanted = resources.of({"cpus": 100, "mem": 64_000})
    if kind == "job":
        start = find("master/registry", "StartInstances")
        assignment = find("master/registry", "AgentAssignment", "StartsOnAgent")
        report_all = find("master/registry", "UpdateInstanceStatuses", "ReportInstances")
        fields = {"name": "bench", "command": "work", "count": tasks, "cpus": 0.1}
        job = find("trimast/model", "job_from_fields")(fields)
        apply(find("master/registry", "SubmitJob")(job))
        for first in range(0, tasks, TASKS_PER_AGENT):
            agent_id = f"0b6f2c1e-3-S{first // TASKS_PER_AGENT}"
            numbers = tuple(range(first, min(tasks, first + TASKS_PER_AGENT)))
            apply(admit_agent(agent_id, agent(f"host-{first}", 5051, machine)))
            fence = apply(start("bench", (assignment(agent_id, numbers),), role="*"))
            rest = (agent_id, running, source, now_ms, bytes(16), 1, fence)
            apply(report_all(tuple(update("jobs", f"bench.{each}.0", *rest) for each in numbers)))
        return
    for number in range(tasks):
        agent_id, task_id = f"0b6f2c1e-3-S{number // TASKS_PER_AGENT}", f"task-{number}"
        if number % TASKS_PER_AGENT == 0:
            apply(admit_agent(agent_id, agent(f"host-{number}", 5051, machine)))
        info = task(task_id, task_id, agent_id, wanted, command(f"work --part {number}"))
        fence, uuid = apply(launch(owner, info, role="*")), number.to_bytes(16)
        apply(report(update(owner, task_id, agent_id, running, source, now_ms, uuid, 1, fence)))
        apply(acknowledge(owner, task_id, uuid))


def write(directory: Path, tasks: int, kind: str) -> dict[str, float]:
    registry = find("master", "RegistryLog")()
    directory_type, writer_type = (
        find("replication", "OsDirectory"),
        find("replication", "SnapshotWriter"),
    )
    before = resident_bytes()
    fill(registry, tasks, kind)
    gc.collect()
    memory = resident_bytes() - before
    gc.disable()  # A master freezes old objects, so they do not slow its collections down.
    began = time.process_time()
    writer = writer_type(directory_type(directory).create(SNAPSHOT), 1, 1)
    for chunk in registry.capture().chunks():
        writer.append(chunk)
    size = writer.finish().size_bytes
    return {
        "write_cpu_s": time.process_time() - began,
        "file_bytes_per_task": size / tasks,
        "memory_bytes_per_task": memory / tasks,
    }


def restart(directory: Path, tasks: int) -> dict[str, float]:
    gc.disable()
    importlib.import_module(f"{PREFIX}master.__main__")
    importlib.import_module(f"{PREFIX}master.assembly")
    imports_s = time.process_time()
    registry = find("master", "RegistryLog")()
    reader = find("replication", "SnapshotReader")(
        find("replication", "OsDirectory")(directory), SNAPSHOT
    )
    before, began = resident_bytes(), time.process_time()
    restoration = registry.restore(1)
    for chunk in reader.chunks():
        restoration.take(chunk)
    getattr(restoration, "install" if hasattr(restoration, "install") else "put_in_place")()
    load_s = time.process_time() - began
    assert len(registry.state.tasks) == tasks
    return {
        "load_cpu_s": load_s,
        "load_with_imports_cpu_s": imports_s + load_s,
        "restored_memory_bytes_per_task": (resident_bytes() - before) / tasks,
    }


if __name__ == "__main__":
    sys.path[0] = str(Path.cwd())
    step, place, count, of = sys.argv[1:]
    if step == "write":
        print(json.dumps(write(Path(place), int(count), of)))
    else:
        print(json.dumps(restart(Path(place), int(count))))
