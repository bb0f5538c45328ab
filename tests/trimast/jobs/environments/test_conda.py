"""The archives for environment.yml, pixi.lock and an installed conda environment."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.conda_channels import publish_conda
from tests.harness.clients.python_projects import read_tar, unpack, write_files
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.archives import obtain_archive
from trimast.jobs.environments.conda.packages import PLATFORM
from trimast.jobs.environments.declarations import find_declaration
from trimast.jobs.environments.inputs import OWN_PYTHON, Request
from trimast.jobs.environments.launchers import (
    check_conda_environments,
    check_launchers,
    plan_shims,
    put_shims_on_path,
    strip_launcher,
)
from trimast.jobs.environments.own_environment import compare_environment

SITE = f"lib/python{OWN_PYTHON}/site-packages"
BETA = f"{SITE}/beta-1.5.dist-info/METADATA"
PYTHON = f"python=={OWN_PYTHON}.9"
Records = dict[str, dict[str, Any]]


@pytest.fixture(autouse=True)
def records(project: Path, monkeypatch: pytest.MonkeyPatch) -> Records:
    """Make `conda-forge` a local channel, in which `py-beta` provides the `beta` of PyPI."""
    channels = project.parent / "channels"
    settings = f"channel_alias: {channels.as_uri()}\n"
    blocked = ((channels / "blocked").as_uri(),)
    monkeypatch.setattr("trimast.jobs.environments.conda.channels.ANACONDA_CHANNELS", blocked)
    write_files(channels, {"condarc": settings})
    monkeypatch.setenv("CONDARC", str(channels / "condarc"))
    forge = channels / "conda-forge"
    published = [
        publish_conda(forge, "python", f"{OWN_PYTHON}.9"),
        publish_conda(forge, "pip", "1"),
        publish_conda(forge, "r-base", "4.5"),
        publish_conda(forge, "py-beta", "1.5", "python", files={BETA: ""}),
    ]
    return {record["name"]: record for record in published}


def list_packages(*requirements: str, project: Path | None = None) -> list[str]:
    return obtain_archive(Request(requirements, project)).packages


def declare(*dependencies: object, channels: tuple[str, ...] = ()) -> str:
    document = {"name": "lab", "channels": channels, "dependencies": dependencies, "prefix": "/x"}
    Path("conda.yaml").write_text(json.dumps(document))
    return "conda.yaml"


def format_lock(records: Records, environment: str, *empty_environments: str) -> str:
    """Return a pixi.lock in which one environment has r-base."""
    location = {"conda": records["r-base"]["url"]}
    environments: dict[str, object] = {
        name: {"channels": [], "packages": {}} for name in empty_environments
    }
    environments[environment] = {"channels": [], "packages": {PLATFORM: [location]}}
    packages = [location | records["r-base"]]
    return json.dumps({"version": 6, "environments": environments, "packages": packages})


def test_pip_adds_only_what_conda_lacks(project: Path) -> None:
    write_files(project, {"more.txt": "alpha"})
    file = declare("py-beta", {"pip": ["-r file:more.txt", "-e ."]})
    archive = obtain_archive(Request((file,), project))
    assert archive.packages == ["alpha==1.0", "lab==0.3", "pip==1", "py-beta==1.5", PYTHON]
    assert (archive.python, archive.import_paths) == (OWN_PYTHON, ["src"])


def test_pip_replaces_a_package_of_conda_in_another_version() -> None:
    assert "beta==2.0" in list_packages(declare("py-beta", {"pip": ["beta==2.0"]}))


@pytest.mark.parametrize(
    ("dependency", "channel", "problem"),
    [
        ("r-base=3", "conda-forge", "has no solution"),
        ("r-base=4.5=osx_1", "conda-forge", "export --no-builds"),
        ("r-base", "defaults", "`defaults` is unreachable"),
        ("r-base", "nodefaults", "has no solution"),
        ("r-base", "missing", "is unreachable"),
        ("r-base", "https://localhost/t/secret/team", "needs a login"),
        ("r-base >>", "conda-forge", "is invalid"),
    ],
)
def test_a_file_that_cannot_be_obeyed_is_refused(
    dependency: str, channel: str, problem: str
) -> None:
    with pytest.raises(BadDescription, match=problem) as refusal:
        list_packages(declare(dependency, channels=(channel,)))
    assert "secret" not in str(refusal.value).replace(str(Path.cwd().parent), "")


@pytest.mark.parametrize(
    ("manifest", "problem"),
    [
        ('[dependencies]\nr-base = "4.*"', None),
        ('[dependencies]\nr-base = ">=5"', "it lacks r-base >=5"),
        ('[dependencies]\nr-base = "*"\n[target.unix.dependencies]\npip = "*"', "it lacks pip"),
        ('[dependencies]\nr-base = "*"\n[pypi-dependencies]\nalpha = "*"', "it lacks alpha"),
        ("[dependencies]", "nothing needs r-base"),
    ],
)
def test_a_pixi_lock_is_obeyed_unless_it_is_stale(
    project: Path, records: Records, manifest: str, problem: str | None
) -> None:
    write_files(project, {"pixi.lock": format_lock(records, "default"), "pixi.toml": manifest})
    if problem is None:
        assert list_packages("pixi.lock") == ["r-base==4.5"]
        return
    with pytest.raises(BadDescription, match=f"{problem}.*run: pixi lock"):
        list_packages("pixi.lock")


def test_the_first_feature_and_its_last_target_set_a_variable_of_pixi(
    project: Path, records: Records
) -> None:
    manifest = """
        dependencies = {r-base = "*"}
        environments = {default = ["first", "second"]}
        activation.env = {A = "default", B = "default", C = "default"}
        [feature.first]
        activation.env = {A = "first", D = "first"}
        target.linux.activation.env = {D = "linux"}
        target.unix.activation.env = {D = "unix"}
        [feature.second]
        activation.env = {A = "second", B = "second"}
    """
    write_files(project, {"pixi.lock": format_lock(records, "default"), "pixi.toml": manifest})
    files = unpack(read_tar(obtain_archive(Request(("pixi.lock",)))))
    variables = json.loads(files["conda/packages.json"])["variables"]
    assert variables == {"A": "first", "B": "second", "C": "default", "D": "unix"}


@pytest.mark.parametrize("empty", [(), ("default",)])
def test_a_pixi_lock_with_only_a_named_environment_is_refused_with_the_remedy(
    project: Path, records: Records, empty: tuple[str, ...]
) -> None:
    write_files(project, {"pixi.lock": format_lock(records, "gpu", *empty), "pixi.toml": ""})
    with pytest.raises(BadDescription, match="has only gpu; list the same features as `default`"):
        list_packages("pixi.lock")


def test_a_conda_file_that_includes_requirements_txt_takes_precedence(project: Path) -> None:
    write_files(project, {"requirements.txt": "", "environment.yml": "dependencies: [python]"})
    assert find_declaration(project) == project / "requirements.txt"
    write_files(project, {"environment.yml": "dependencies: [pip: [-r requirements.txt]]"})
    assert find_declaration(project) == project / "environment.yml"


def test_a_conda_environment_is_compared_by_the_names_of_conda(tmp_path: Path) -> None:
    files = {
        "conda-meta/py-beta-1.5-0.json": "",
        f"{SITE}/beta-1.5.dist-info/INSTALLER": "conda",
        f"{SITE}/alpha-1.0.dist-info/INSTALLER": "pip",
    }
    write_files(tmp_path / "env", files)
    comparison = compare_environment(tmp_path / "env", ["py-beta==2"], is_conda=True)
    assert comparison is not None
    assert comparison[2:] == ([("py-beta", "1.5", "2")], ["alpha"], [])


@pytest.mark.parametrize(
    "line",
    [
        "conda run --no-capture-output -n lab echo ran",
        'eval "$(conda shell.bash hook)"; conda activate lab; echo ran',
        ". $(conda info --base)/etc/profile.d/conda.sh; mamba activate lab; echo ran",
        "source activate lab; echo ran",
        "pixi run --locked echo ran",
    ],
)
def test_the_launchers_of_conda_stand_for_the_environment(project: Path, line: str) -> None:
    shims = plan_shims(line, project)
    write_files(project, shims)
    for path in shims:
        (project / path).chmod(0o755)
    variables = {"MESOS_SANDBOX": str(project), "PATH": "/usr/bin:/bin"}
    command = ["bash", "-ec", str(put_shims_on_path(line, shims))]
    assert subprocess.check_output(command, env=variables) == b"ran\n"


def test_only_another_conda_environment_gets_a_warning(project: Path) -> None:
    write_files(project, {"environment.yml": "name: lab"})
    command = ["conda", "run", "-n", "lab", "python", "x.py"]
    assert strip_launcher(command, project) == ["python", "x.py"]
    check_conda_environments(command, project)
    with pytest.raises(BadDescription, match="instead of the conda environment other"):
        check_conda_environments("conda activate other; python x.py", project)


def test_a_launcher_that_loads_variables_is_refused(project):
    check_launchers("pipenv run python x.py", project)
    write_files(project, {".env": "RATE=0.5"})
    with pytest.raises(BadDescription, match="lacks the variables"):
        check_launchers("pipenv run python x.py", project)
