"""The lock tools, build backends, layouts and spellings, and the project for a combination.

Every project needs the public six, and two private packages. Its idna has the name and version of a
public release, and its iniconfig gets a newer version once the project is locked. The extra `more`
adds the public mdurl.
"""

from pathlib import Path
from typing import Final, NamedTuple

from tests.integration.same_environment import probe
from trimast.jobs.environments.inputs import OWN_PYTHON
from trimast.jobs.environments.public_index import PYPI


class Tool(NamedTuple):
    """A lock tool, with the shell commands that its users type.

    Attributes:
        install: Locks the project, and installs it in its own environment. $SHARED is
            `Layout.shared`.
        launcher: The prefix that runs a program in that environment.
        add_extra: Also installs the extra `more`, if the tool has extras.
    """

    install: str
    launcher: str
    add_extra: str = ""


class Backend(NamedTuple):
    """A build backend. In its `settings`, SOURCE is the parent directory of the package."""

    requirement: str
    module: str
    settings: str = ""


class Layout(NamedTuple):
    """Where the parts of a project are.

    Attributes:
        source: The parent directory of the package.
        shared: The path of a second local package, if there is one.
        top: The path of the project in its Git repository.
    """

    source: str
    shared: str = ""
    top: str = "."


class Spelling(NamedTuple):
    """The shell commands that run the probe in a job, and here. $RUN is the tool's launcher."""

    remote: str
    local: str = "$RUN python probe.py"


_PIP_INSTALL: Final = (
    "$SDK_PYTHON -m venv --without-pip .venv; pip --python .venv install --no-deps"
)
_PDM_ADD: Final = 'test -z "$SHARED" || pdm add --dev --no-sync -e "$SHARED"'
"""The form of a path in the settings of PDM depends on the build backend."""
_WRITE_PYLOCK: Final = """case $SHARED in
../*) uv pip compile requirements.in -o pylock.toml ;;
*) pip lock -r requirements.in ;;
esac"""
"""pip supports only local packages below the directory of the lock."""
TOOLS: Final = {
    "uv": Tool("uv sync", "uv run --no-sync", "uv sync --extra more"),
    "poetry1": Tool("poetry install", "poetry run", "poetry install --extras more"),
    "poetry2": Tool("poetry install", "poetry run", "poetry install --extras more"),
    "pdm": Tool(f"{_PDM_ADD}; pdm lock -G :all; pdm sync", "pdm run", "pdm sync -G more"),
    "pipenv": Tool("pipenv install", "pipenv run"),
    "piptools": Tool(f"pip-compile requirements.in; {_PIP_INSTALL} -r requirements.txt", ""),
    # pip cannot install its own lock if that has an editable package.
    "pylock": Tool(f"uv venv; {_WRITE_PYLOCK}; uv pip sync pylock.toml", ""),
}
BACKENDS: Final = {
    "uv_build": Backend("uv_build", "uv_build", '[tool.uv.build-backend]\nmodule-root = "SOURCE"'),
    "setuptools": Backend(
        "setuptools-scm",
        "setuptools.build_meta",
        '[tool.setuptools.packages.find]\nwhere = ["SOURCE"]\ninclude = ["lab"]\n'
        "[tool.setuptools_scm]\nsearch_parent_directories = true\n"
        'version_scheme = "only-version"\nlocal_scheme = "no-local-version"',
    ),
    "hatchling": Backend("hatchling", "hatchling.build"),
    "flit": Backend("flit-core", "flit_core.buildapi"),
    "poetry_core": Backend("poetry-core", "poetry.core.masonry.api"),
    "pdm_backend": Backend("pdm-backend", "pdm.backend"),
    "unpackaged": None,
}
LAYOUTS: Final = {
    "src": Layout("src"),
    "flat": Layout("."),
    "nested": Layout("src", shared="./libs/shared"),
    "monorepo": Layout(".", shared="../shared", top="apps/lab"),
}
_FROM_BELOW: Final = "cd exp; $RUN python ../probe.py"
SPELLINGS: Final = {
    "script": Spelling("trimast run probe.py"),
    "module": Spelling("trimast run -- python -m probe"),
    "code": Spelling("trimast run -- python3 -c 'import probe; probe.main()'"),
    "shell": Spelling("trimast run -- sh -c 'cd exp && python ../probe.py'", _FROM_BELOW),
    "launcher": Spelling("trimast run -- $RUN python probe.py"),
    "interpreter": Spelling('trimast run -- "$($RUN sh -c "command -v python")" probe.py'),
    "variable": Spelling("trimast run --env PYTHONPATH=. probe.py"),
    "subdirectory": Spelling("cd exp; trimast run --outputs config.txt ../probe.py", _FROM_BELOW),
    "wrapper": Spelling("trimast run ./wrapper.sh"),
    "slurm": Spelling("trimast run job.sbatch"),
    "absolute": Spelling('trimast run -- python3 "$PWD/probe.py"'),
    "job_file": Spelling("trimast submit --wait job.toml"),
    "sdk": Spelling("$SDK_PYTHON submit.py; trimast logs $JOB"),
    "map": Spelling("$RUN python parallel.py"),
}
IGNORED_FILES: Final = {"data/raw/rows.csv": "1\n", ".env": "RATE=3\n"}
_REQUIREMENTS: Final = {"six": "<1.13", "idna": "==3.4", "iniconfig": ">=900"}
_PRIVATE: Final = ("idna", "iniconfig")
_SUBMIT: Final = """import os, trimast.jobs
trimast.jobs.submit("python probe.py", name=os.environ["JOB"]).wait()
"""
_PARALLEL: Final = """import probe, trimast.jobs
probe.report(*trimast.jobs.map(probe.observe, [0]))
"""
_SHARED_SETUP: Final = """import setuptools
setuptools.setup(name="shared", version="0.1", packages=["shared"])
"""


class Combination(NamedTuple):
    """Keys of `TOOLS`, `BACKENDS`, `LAYOUTS` and `SPELLINGS`."""

    tool: str
    backend: str
    layout: str
    spellings: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The name of the project. An application has no module of that name."""
        return "lab" if BACKENDS[self.backend] else "study"

    def __str__(self) -> str:
        return "-".join((self.tool, self.backend, self.layout, *self.spellings))


def list_combinations() -> list[Combination]:
    """Return combinations in which any two values of different dimensions meet.

    These are mutually orthogonal Latin squares, so the number of tools must be a prime.
    """
    order = len(TOOLS)
    combinations = []
    for row in range(order):
        for column, tool in enumerate(TOOLS):
            backend = list(BACKENDS)[(row + column) % order]
            layout = list(LAYOUTS)[(row + 2 * column) % order % len(LAYOUTS)]
            spellings = tuple(SPELLINGS)[(row + 3 * column) % order :: order]
            combinations.append(Combination(tool, backend, layout, spellings))
    return combinations


def render_project(combination: Combination, private_url: str) -> dict[str, str]:
    """Return the files that Git tracks, by their paths in the project."""
    layout = LAYOUTS[combination.layout]
    launcher = TOOLS[combination.tool].launcher
    wrapper = f"{launcher} python probe.py"
    if not launcher:
        wrapper = ". .venv/bin/activate; python probe.py"
    files = {
        "pyproject.toml": _render_pyproject(combination, private_url),
        ".gitignore": "/data/\n.env\nlog*\n.venv\n__pycache__\n*.egg-info\n",
        f"{layout.source}/lab/__init__.py": "def main(): pass\n",
        f"{layout.source}/lab/logs.py": "# Git tracks this file, although a pattern matches it.\n",
        "config.txt": "top\n",
        "exp/config.txt": "below\n",
        "probe.py": Path(probe.__file__).read_text(),
        "wrapper.sh": f"#!/bin/sh\n{wrapper}\n",
        "job.sbatch": "#!/bin/bash\n#SBATCH --time=10\nsrun python3 probe.py\necho done\n",
        "job.toml": 'command = "python probe.py"\n',
        "submit.py": _SUBMIT,
        "parallel.py": _PARALLEL,
    }
    editable = {}
    if BACKENDS[combination.backend]:
        editable["lab"] = "."
    if layout.shared:
        editable["shared"] = layout.shared
        files[f"{layout.shared}/setup.py"] = _SHARED_SETUP
        files[f"{layout.shared}/shared/__init__.py"] = "VALUE = 1\n"
    if combination.tool == "pipenv":
        files["Pipfile"] = _render_pipfile(editable, private_url)
    elif not launcher:
        lines = [f"--extra-index-url {private_url}", *map("".join, _REQUIREMENTS.items())]
        lines += [f"-e file:{path}" for path in editable.values()]
        files["requirements.in"] = "\n".join(lines)
    return files


def _render_pyproject(combination: Combination, private_url: str) -> str:
    backend = BACKENDS[combination.backend]
    layout = LAYOUTS[combination.layout]
    lines = []
    # Poetry 1 ignores the standard table, which only another backend needs.
    if combination.tool != "poetry1" or combination.backend not in ("poetry_core", "unpackaged"):
        lines += _render_metadata(combination)
    if backend:
        lines += ["[build-system]", f'requires = ["{backend.requirement}"]']
        lines += [f'build-backend = "{backend.module}"']
        lines += [backend.settings.replace("SOURCE", layout.source)]
    source = f'name = "corp"\nurl = "{private_url}"'
    if combination.tool == "uv":
        lines += ["[[tool.uv.index]]", source, "explicit = true", "[tool.uv.sources]"]
        lines += [f'{name}.index = "corp"' for name in _PRIVATE]
        if layout.shared:
            lines += [f'shared = {{path = "{layout.shared}", editable = true}}']
    elif combination.tool == "pdm":
        lines += ["[tool.pdm]", f"distribution = {str(bool(backend)).lower()}"]
        lines += ["[[tool.pdm.source]]", source, f"include_packages = {list(_PRIVATE)}"]
    elif combination.tool.startswith("poetry"):
        lines += _render_poetry(combination)
        lines += ["[[tool.poetry.source]]", source, 'priority = "explicit"']
    return "\n".join(lines) + "\n"


def _render_metadata(combination: Combination) -> list[str]:
    dependencies = list(map("".join, _REQUIREMENTS.items()))
    if LAYOUTS[combination.layout].shared and combination.tool == "uv":
        dependencies.append("shared")
    version = 'dynamic = ["version"]' if combination.backend == "setuptools" else 'version = "0.3"'
    return [
        f'[project]\nname = "{combination.name}"\ndescription = "A study"',
        version,
        f'requires-python = "=={OWN_PYTHON}.*"',  # With a lock, a job may get any in the range.
        f"dependencies = {dependencies}",
        'optional-dependencies.more = ["mdurl<0.1.2"]',
        'scripts.lab-tool = "lab:main"',
    ]


def _render_poetry(combination: Combination) -> list[str]:
    lines = ["[tool.poetry]", 'version = "0.3"']
    if BACKENDS[combination.backend] is None:
        lines += ["package-mode = false"]
    if combination.tool == "poetry1":
        lines += [f'name = "{combination.name}"', 'description = "A study"', "authors = []"]
        lines += ['scripts.lab-tool = "lab:main"', 'extras.more = ["mdurl"]']
        lines += ["[tool.poetry.dependencies]", f'python = "~{OWN_PYTHON}"']
        lines += ['mdurl = {version = "<0.1.2", optional = true}', *_render_versions("source")]
    else:
        lines += ["[tool.poetry.dependencies]", *(f'{name}.source = "corp"' for name in _PRIVATE)]
    if shared := LAYOUTS[combination.layout].shared:
        lines += ["[tool.poetry.group.dev.dependencies]"]
        lines += [f'shared = {{path = "{shared}", develop = true}}']
    return lines


def _render_pipfile(editable: dict[str, str], private_url: str) -> str:
    lines = []
    for name, url in (("pypi", PYPI), ("corp", private_url)):
        lines += ["[[source]]", f'name = "{name}"', f'url = "{url}"', "verify_ssl = true"]
    lines += ["[packages]", *_render_versions("index")]
    lines += [f'{name} = {{path = "{path}", editable = true}}' for name, path in editable.items()]
    return "\n".join(lines) + "\n"


def _render_versions(source_key: str) -> list[str]:
    lines = []
    for name, version in _REQUIREMENTS.items():
        source = f', {source_key} = "corp"' if name in _PRIVATE else ""
        lines.append(f'{name} = {{version = "{version}"{source}}}')
    return lines
