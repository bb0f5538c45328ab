"""Checks rules of the code. Each failure names the file and the solution."""

import ast
import re
import sys
from collections.abc import Callable, Iterator
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from tests.harness.sources import ROOT, name_of, sources

LINES_MAX = 700

OWN = {"tests", "trimast"}

PURE = (
    *("agent/core", "master/leader", "master/registry", "master/views", "trimast/model"),
    "trimast/net/client/leader_search.py",
)
"""The cores and their values. They use no clock, randomness or I/O."""

_MODEL = {"trimast.model"}
_LAUNCHER_VALUES = ("trimast.agent.launcher.cgroups.interface", "trimast.agent.launcher.json_codec")
"""Pure modules that the agent's core shares with the launcher."""
_SHARED = {
    "trimast.link",
    "trimast.output",
    "trimast.protos",
    *(f"trimast.{name}" for name in ("model", "process", "net", "auth", "mesos", "stores")),
}
_STORAGE = _SHARED | {
    f"trimast.replication.{name}"
    for name in (
        *("config", "membership", "observer", "pinned", "replicated_log", "state_machine"),
        *("health", "storage"),
    )
}
_TRANSPORT = _STORAGE | {"trimast.replication.transport"}
_RAFT = _TRANSPORT | {"trimast.replication.raft"}
_RECONFIGURATION = _RAFT | {"trimast.replication.reconfiguration"}
_CLIENTS = _SHARED | {"trimast.framework", "trimast.jobs", "trimast.local"}

_AGENT_PARTS = (
    *("core", "sandbox", "packs", "results", "ranges", "environments", "auth", "checkpoints"),
    *("runtime", "disk", "mesos", "server"),
)
"""The directories of the agent above the launcher. Each may import only those before it."""
_AGENT_BASE = _SHARED | {
    f"trimast.agent.{name}" for name in ("launcher", "config", "errors", "migrations")
}

MAY_IMPORT = {
    **{
        f"agent/{part}": _AGENT_BASE | {f"trimast.agent.{name}" for name in _AGENT_PARTS[:count]}
        for count, part in enumerate(_AGENT_PARTS, 1)
    },
    "agent": _SHARED | {"trimast.agent"},
    "agent/core": _MODEL | {"trimast.agent.core", *_LAUNCHER_VALUES},
    "agent/launcher": {
        "trimast.agent.launcher",
        "trimast.process.disk_quotas",
        "trimast.process.durable_files",
        "trimast.process.mounts",
        "trimast.process.system_calls",
        "trimast.process.user_paths",
        "trimast.model.ids",
        "trimast.model.jobs.placeholder_files",
        "trimast.model.jobs.start_error",
        "trimast.model.value",
    },
    "master": _SHARED | {"trimast.master", "trimast.monitoring", "trimast.replication"},
    "master/registry": _MODEL | {"trimast.master.registry"},
    "master/leader": _MODEL | {"trimast.master.registry", "trimast.master.leader"},
    "master/views": _MODEL
    | {"trimast.master.registry", "trimast.master.leader", "trimast.master.views"},
    "protos": {"trimast.protos"},
    "replication": _MODEL | {"trimast.replication"},
    "replication/storage": _STORAGE,
    "replication/transport": _TRANSPORT,
    "replication/raft": _RAFT,
    "replication/reconfiguration": _RECONFIGURATION,
    "replication/recovery": _RECONFIGURATION | {"trimast.replication.recovery"},
    "replication/node": _SHARED | {"trimast.replication"},
    "trimast": _SHARED | {"trimast.jobs", "trimast.slurm"},
    "trimast/slurm": _MODEL | {"trimast.jobs", "trimast.process.shell_code", "trimast.slurm"},
    "trimast/model": _MODEL,
    "trimast/process": _MODEL | {"trimast.process"},
    "trimast/auth": _MODEL | {"trimast.process", "trimast.auth"},
    "trimast/framework": _SHARED | {"trimast.framework"},
    "trimast/monitoring": _MODEL | {"trimast.auth", "trimast.monitoring"},
    "trimast/local": _SHARED | {"trimast.local"},
    "trimast/jobs": _SHARED | {"trimast.jobs", "trimast.local"},
    "trimast/snakemake": {"trimast.jobs", "trimast.slurm", "trimast.snakemake"},
    "trimast/plugins": {"trimast.jobs", "trimast.snakemake", "trimast.submitit"},
    "trimast/dask": {"trimast.dask", "trimast.jobs", "trimast.slurm"},
    "trimast/examples": _CLIENTS | {"trimast.examples"},
    "trimast/cli": _CLIENTS
    | {"trimast.cli", "trimast.examples", "trimast.hooks", "trimast.monitoring", "trimast.slurm"},
}
"""The modules of this project that each directory may import. The longest matching path counts."""

ORDERS = {
    "master": """
        config registry leader migrations views catch_up discovery metrics server auth replica
        duties autopilot content drills mesos effects recovery api leader_parts assembly __main__
    """,
    "master/leader": """
        batches failure_memory periodic presence settings steps allocator liveness context
        events effects requests served_users closing_times grace_periods usable_resources
        results frameworks scheduler services jobs agents holders pools
        state allocation roles handover operator_commands decisions failed_commands takeover
        timers dispatch
    """,
    "master/registry": "frameworks jobs services results checkpoints job_commands access cluster",
}
"""The subjects of each directory, lowest first. Each may import only those before it."""
WITH_SHARED_FILES = {"master/registry"}
"""Their own files are outside the order: the state has the records of all subjects."""

IMPURE_MODULES = {
    "aiohttp",
    "asyncio",
    "click",
    "google",
    "grpc",
    "logging",
    "multiprocessing",
    "os",
    "prometheus_client",
    "psutil",
    "pysyncobj",
    "secrets",
    "socket",
    "structlog",
    "subprocess",
    "threading",
    "time",
    "uuid",
}
NEVER = {"cloudpickle", "dill", "joblib", "jsonpickle", "marshal", "pickle", "shelve"}
"""Reading these formats from a disk or a network can run foreign code."""
MAY_RUN_CODE = {
    ("trimast", "jobs", "calls"),
    ("agent", "environments", "compile_bytecode.py"),
    ("agent", "runtime", "range_plan.py"),
}
"""These run or compile the code of a user as that user, or only write code."""

RETIRED_WORDS = (
    *("reign", "doorkeeper", "door", "happenings", "succession", "pretended", "heard of"),
    *("on the line", "sign of life", "signs of life", "folder", "portion", "misfit"),
)
"""Private words for what the field calls leadership, leader check, endpoint, events, retry order,
simulated, connected, heartbeat, directory, batch and unschedulable."""
FOREIGN_WORDS = {"STYLE.md", "test_tidy.py", "submitit.py"}
"""Files that quote retired words, or implement an interface that has one."""
OPENS_WITH_A_QUESTION = re.compile(
    r'"""(What|Who|Whom|Whose|How|Whether|Where|When|Whatever|Whoever)\b'
)

SAYS_NOT_WHAT_IT_IS = re.compile(r'"{3}\s*(Args|Attributes):')

MAY_HAVE_DATACLASSES = (
    # The public interface of Python, and commands, which start faster without msgspec.
    *(f"trimast/{name}/" for name in ("cli", "framework", "jobs", "local", "output", "plugins")),
    *("trimast/auth/known_clusters.py", "trimast/stores/"),
    *(f"trimast/model/{name}.py" for name in ("identity", "jobs/items", "join_token", "quorum")),
    "trimast/net/client/",
    # Settings, from which the options of a server are derived.
    *("agent/config.py", "master/config.py", "trimast/model/policy.py"),
    # Its fields carry metadata.
    "master/registry/snapshot.py",
)
OPTION_THAT_STRUCTS_LACK = re.compile(r"\bfield\(.*\b(compare|init|repr)=False")

BANNED_NAMES = {"common", "helper", "helpers", "manager", "misc", "util", "utils"}


def test_sources() -> list[Path]:
    return sorted((ROOT / "tests").rglob("*.py"))


test_sources.__test__ = False  # type: ignore[attr-defined]


def module_of(path: Path) -> str:
    name = name_of(path).removesuffix(".py").removesuffix("/__init__").replace("/", ".")
    if name.startswith("trimast"):
        return name
    return f"trimast.{name}"


def statements_in(node: ast.AST) -> Iterator[ast.AST]:
    """Like `ast.walk`, but without expressions, which are most of a tree."""
    for block in ("body", "orelse", "finalbody", "handlers", "cases"):
        for statement in getattr(node, block, ()):
            yield statement
            yield from statements_in(statement)


@cache
def read_outline(path: Path) -> tuple[str, list[ast.Import | ast.ImportFrom]]:
    """Return the docstring and all imports of a file."""
    tree = ast.parse(path.read_text(encoding="utf-8"))
    nodes = statements_in(tree)
    imports = [node for node in nodes if isinstance(node, ast.Import | ast.ImportFrom)]
    return ast.get_docstring(tree, clean=False) or "", imports


def read_docstring(path: Path) -> str:
    return read_outline(path)[0]


def read_imports(path: Path) -> list[ast.Import | ast.ImportFrom]:
    return read_outline(path)[1]


def imported_modules(path: Path) -> Iterator[str]:
    for node in read_imports(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            assert node.level == 0, f"{path}: write the import in full"
            # Their modules have different rules, as in `from trimast.replication import pinned`.
            is_top = node.module in {"trimast", "trimast.replication"}
            yield from (
                f"{node.module}.{each.name}" if is_top else node.module for each in node.names
            )


def is_pure(path: Path) -> bool:
    is_shared = module_of(path) in _LAUNCHER_VALUES
    return is_shared or any(path.is_relative_to(ROOT / directory) for directory in PURE)


def allowed_for(path: Path) -> set[str]:
    parts = path.relative_to(ROOT).parts
    directories = ["/".join(parts[:length]) for length in range(len(parts) - 1, 0, -1)]
    return next(MAY_IMPORT[directory] for directory in directories if directory in MAY_IMPORT)


def is_allowed(module: str, allowed: set[str]) -> bool:
    return any(module == name or module.startswith(f"{name}.") for name in allowed)


def problems_in(paths: list[Path], problems_of: Callable[[Path], Iterator[str]]) -> list[str]:
    """One test checks all files: a test for each takes ten times as long."""
    return [f"{name_of(path)}: {problem}" for path in paths for problem in problems_of(path)]


def test_a_file_has_one_subject_and_says_so() -> None:
    def problems_of(path: Path) -> Iterator[str]:
        lines = path.read_text(encoding="utf-8").splitlines()
        if len(lines) > LINES_MAX:
            yield "one file, one subject; split it"
        if BANNED_NAMES & set(path.stem.split("_")):
            yield "name it after what it holds"
        says_so = lines == [] or lines[0].startswith('"""')
        if not says_so and not path.stem.startswith("test_"):
            yield "say in one line what it is for"

    assert problems_in([*sources(), *test_sources()], problems_of) == []


def test_a_docstring_opens_with_what_the_code_does() -> None:
    """STYLE.md, Words: "Counts votes", never "What comes of votes"."""

    def problems_of(path: Path) -> Iterator[str]:
        text = path.read_text(encoding="utf-8")
        if OPENS_WITH_A_QUESTION.match(text) or SAYS_NOT_WHAT_IT_IS.search(text):
            yield "see STYLE.md, Words"

    assert problems_in([*sources(), *test_sources()], problems_of) == []


def test_retired_words_do_not_return() -> None:
    def problems_of(path: Path) -> Iterator[str]:
        if path.name in FOREIGN_WORDS or path.stem.endswith("_pb2"):
            return
        text = path.read_text(encoding="utf-8").lower()
        # A search for a substring is much faster than a regular expression.
        candidates = [word for word in RETIRED_WORDS if word in text]
        for word in candidates:
            for found in re.finditer(rf"\b{word}s?\b", text):
                number = text.count("\n", 0, found.start()) + 1
                yield f"line {number}: {found[0]}"

    kinds = ("agent", "docs", "master", "protos/trimast", "replication", "tests", "trimast")
    paths = [path for top in kinds for path in (ROOT / top).rglob("*.*")]
    texts = [*ROOT.glob("*.md"), *(p for p in paths if p.suffix in {".md", ".py", ".proto"})]
    assert problems_in(texts, problems_of) == []


def test_a_file_imports_only_what_its_place_allows() -> None:
    def problems_of(path: Path) -> Iterator[str]:
        modules = set(imported_modules(path))
        ours = {m for m in modules if m.partition(".")[0] in OWN}
        if strangers := {m for m in ours if not is_allowed(m, allowed_for(path))}:
            yield f"may not import {sorted(strangers)}"
        roots = {m.partition(".")[0] for m in modules}
        theirs = {m for m in modules if m.startswith("pysyncobj.")}
        never = set() if path.relative_to(ROOT).parts[:3] in MAY_RUN_CODE else NEVER
        if unsafe := (roots & never) | {m for m in theirs if m.rpartition(".")[2] in NEVER}:
            yield f"{sorted(unsafe)} runs what a stranger wrote"
        needed = roots - OWN - sys.stdlib_module_names - {"msgspec"}
        if needed and "launcher" in path.parts:
            yield f"{sorted(needed)} would make the launcher large"
        leaks = roots & IMPURE_MODULES
        if leaks and is_pure(path):
            yield f"{sorted(leaks)} may not be imported by a core"

    assert problems_in(sources(), problems_of) == []


def test_the_api_of_a_master_is_imported_only_to_assemble_it() -> None:
    importers = {
        name_of(path)
        for path in sources()
        if any(module.startswith("trimast.master.api") for module in imported_modules(path))
    }
    assert {name for name in importers if not name.startswith("master/api/")} == {
        "master/assembly.py",
        "master/leader_parts.py",
    }


@pytest.mark.parametrize("directory", ORDERS)
def test_the_subjects_of_a_master_import_only_downward(directory: str) -> None:
    order = ORDERS[directory].split()
    prefix = f"trimast.{directory.replace('/', '.')}."

    def subject_of(module: str) -> str:
        return module.removeprefix(prefix).partition(".")[0]

    def problems_of(path: Path) -> Iterator[str]:
        subject = subject_of(module_of(path))
        if subject not in order:
            if directory not in WITH_SHARED_FILES or path.parent != ROOT / directory:
                yield f"give {subject} a place in ORDERS"
            return
        higher = order[order.index(subject) + 1 :]
        for module in imported_modules(path):
            if module.startswith(prefix) and subject_of(module) in higher:
                yield f"may not import {module}; move the logic or the type"

    paths = [path for path in sources() if module_of(path).startswith(prefix)]
    assert problems_in(paths, problems_of) == []


def test_only_the_tracker_and_the_brake_write_their_state() -> None:
    """Statuses are frozen, and mypy rejects writes to the indexes. This closes the other ways."""
    owners = {
        r"\b(agents|brake)\._[a-z]": None,
        r"\bbrake\.\w+ [-+|]?= ": None,
        r"\bagents\.handle\(": "master/leader/agents/changes.py",
        r"\ballocator\.(add|remove)_agent\(": "master/leader/agents/changes.py",
        r"\bledger\.mark_(un)?reachable\(": "master/leader/agents/changes.py",
    }

    def problems_of(path: Path) -> Iterator[str]:
        text = path.read_text(encoding="utf-8")
        for pattern, owner in owners.items():
            if name_of(path) != owner and (found := re.search(pattern, text)):
                yield f"use `apply_agent_event` instead of {found[0]!r}"

    assert problems_in(sorted((ROOT / "master").rglob("*.py")), problems_of) == []


def test_the_messages_of_mesos_stay_in_their_directories() -> None:
    # The SDK for frameworks is a client of the Mesos API.
    exceptions = ("trimast/framework/",)
    messages = {"trimast.protos.mesos", "trimast.mesos.codecs"}

    def problems_of(path: Path) -> Iterator[str]:
        name = name_of(path)
        if "/mesos/" in name or name.startswith(exceptions):
            return
        for module in imported_modules(path):
            if is_allowed(module, messages):
                yield f"only a mesos/ directory may import {module}"

    assert problems_in(sources(), problems_of) == []


def test_the_mesos_codecs_know_nothing_of_the_agent_link() -> None:
    def problems_of(path: Path) -> Iterator[str]:
        if path.parent.name == "codecs" and "agent_link" in path.read_text(encoding="utf-8"):
            yield "converts messages that belong in trimast/link"

    assert problems_in(sources(), problems_of) == []


def test_a_class_is_a_dataclass_only_if_it_cannot_be_a_struct() -> None:
    """Python takes about 0.5 ms to define a dataclass, at every start of a process."""

    def problems_of(path: Path) -> Iterator[str]:
        text = path.read_text(encoding="utf-8")
        if "dataclasses" not in text or name_of(path).startswith(MAY_HAVE_DATACLASSES):
            return
        for node in statements_in(ast.parse(text)):
            if not isinstance(node, ast.ClassDef):
                continue
            if any(not ast.unparse(base).startswith("Generic") for base in node.bases):
                continue  # A base class decides the kind of its subclasses.
            is_dataclass = any("dataclass" in ast.unparse(call) for call in node.decorator_list)
            if is_dataclass and not OPTION_THAT_STRUCTS_LACK.search(ast.unparse(node)):
                yield f"derive {node.name} from msgspec.Struct; see STYLE.md, Values"

    assert problems_in(sources(), problems_of) == []


def test_no_file_uses_a_third_http_client() -> None:
    def problems_of(path: Path) -> Iterator[str]:
        source = path.read_text()
        if "ClientSession(" in source and path.name not in ("sessions.py", "openid.py"):
            yield "use `create_session` instead of `ClientSession`"
        if re.search(r"\nfrom urllib.request import getproxies(, proxy_bypass)?\n", source):
            return  # These two only read the environment.
        # "urllib" stands for `from urllib import request`.
        for module in {"urllib", "urllib.error", "urllib.request"} & set(imported_modules(path)):
            yield f"use `HttpPeer.connect` or aiohttp instead of {module}"

    assert problems_in(sources(), problems_of) == []


def test_no_test_imports_another_test_file() -> None:
    def problems_of(path: Path) -> Iterator[str]:
        imports = r"^ *(?:from|import) tests\S*(?:\.| import )(test_\w+)"
        for name in re.findall(imports, path.read_text(encoding="utf-8"), re.MULTILINE):
            yield f"move what it needs from {name} into tests/harness/"

    assert problems_in(test_sources(), problems_of) == []


@cache
def read_import_graph() -> dict[str, list[str]]:
    """Return the modules that each of our modules imports."""
    paths = {module_of(path): path for path in sources()}

    def imported(path: Path) -> Iterator[str]:
        for node in read_imports(path):
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                inner = [f"{node.module}.{alias.name}" for alias in node.names]
                yield from (name if name in paths else str(node.module) for name in inner)

    return {name: list(imported(path)) for name, path in paths.items()}


def test_no_imports_run_in_a_circle() -> None:
    """Not even for annotations: whoever reads one file of a circle must read all of them."""
    TopologicalSorter(read_import_graph()).prepare()


def test_servers_and_generated_modules_have_no_lazy_imports() -> None:
    """STYLE.md, Values, gives the reasons."""
    graph = read_import_graph()
    servers = {"trimast.agent", "trimast.master", "trimast.protos", "trimast.replication"}
    pending = {name for name in graph if is_allowed(name, servers)}
    eager: set[str] = set()
    while pending:
        name = pending.pop()
        eager.add(name)
        package = name.rpartition(".")[0]
        pending |= {package, *graph[name]}.intersection(graph) - eager

    def problems_of(path: Path) -> Iterator[str]:
        for node in read_imports(path):
            if node.is_lazy and (module_of(path) in eager or "_pb2" in ast.unparse(node)):
                yield f"line {node.lineno} may not be lazy"

    assert problems_in(sources(), problems_of) == []


def test_every_directory_of_code_says_what_it_holds() -> None:
    directories = {path.parent for path in sources()}
    undocumented = [
        name_of(directory)
        for directory in directories
        if not (directory / "__init__.py").read_text(encoding="utf-8").startswith('"""')
    ]
    assert undocumented == []


def test_paragraphs_of_a_docstring_are_separated() -> None:
    broken = [
        f"{name_of(path)}: a blank line is missing before {line!r}"
        for path in sources()
        for line in read_docstring(path).splitlines()
        if re.match(r" \S", line)
    ]
    assert broken == []
