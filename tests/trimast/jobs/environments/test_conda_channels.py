"""A private channel is never replaced by the public channel of the same name."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.harness.clients.conda_channels import publish_conda
from tests.harness.clients.python_projects import write_files
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.archives import obtain_archive
from trimast.jobs.environments.declarations import CannotDescribe
from trimast.jobs.environments.inputs import Request

PRIVATE = ["tool==1"]
PUBLIC = ["tool==99"]
CUSTOM = "custom_channels: {lab: $PRIVATE}"
MICROMAMBA = shutil.which("micromamba")
FILES = [
    *(".condarc", ".mambarc", ".conda/condarc", ".conda/condarc.d/lab.yml", ".mamba/mambarc"),
    *("xdg/conda/.condarc", "root/.condarc", "root/condarc.d/lab.yaml", "root/envs/a/.condarc"),
]


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give the user an installation whose `channel_alias` stands for anaconda.org."""
    for name in ("lab", "lab/label/dev", "conda-forge"):
        publish_conda(tmp_path / "public" / name, "tool", "99")
        publish_conda(tmp_path / "private" / name, "tool", "1")
    publish_conda(tmp_path / "private/other", "other", "1")
    for name in list(os.environ):
        if name.startswith(("CONDA", "MAMBA", "XDG_DATA")):
            monkeypatch.delenv(name)
    home = tmp_path / "home"
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home / "xdg"))
    monkeypatch.setenv("MAMBA_ROOT_PREFIX", str(home / "root"))
    monkeypatch.setenv("CONDA_PREFIX", str(home / "root/envs/a"))
    monkeypatch.setenv("PRIVATE", (tmp_path / "private").as_uri())
    monkeypatch.setenv("CONDARC", str(home / "public.yml"))
    alias = f"channel_alias: {(tmp_path / 'public').as_uri()}"
    write_files(home, {"public.yml": alias, "root/envs/a/conda-meta/history": ""})
    return home


def configure(home: Path, settings: str, file: str = ".condarc") -> None:
    write_files(home, {file: os.path.expandvars(settings)})


def solve(channels: list[str], *dependencies: str) -> list[str]:
    document = {"channels": channels, "dependencies": dependencies or ["tool"]}
    Path("conda.yaml").write_text(json.dumps(document))
    return obtain_archive(Request(("conda.yaml",))).packages


@pytest.mark.parametrize("file", FILES)
def test_every_settings_file_is_read_also_if_it_is_new(home: Path, file: str) -> None:
    assert solve(["lab"]) == PUBLIC
    configure(home, CUSTOM, file)
    assert solve(["lab"]) == PRIVATE


@pytest.mark.parametrize("hint", ["CONDA_EXE", "PATH", "CONDA_PREFIX", "environments.txt"])
def test_the_installation_of_conda_is_found(
    home: Path, monkeypatch: pytest.MonkeyPatch, hint: str
) -> None:
    root = home / "miniforge"
    configure(root, CUSTOM)
    write_files(root, {"condabin/conda": "", "conda-meta/history": ""})
    (root / "condabin/conda").chmod(0o755)
    values = {"CONDA_EXE": "condabin/conda", "PATH": "condabin", "CONDA_PREFIX": "envs/a"}
    if hint in values:
        monkeypatch.setenv(hint, str(root / values[hint]))
    else:
        write_files(home, {".conda/environments.txt": f"{root}/envs/a\n"})
    assert solve(["lab"]) == PRIVATE


@pytest.mark.parametrize(
    ("name", "value", "channels"),
    [
        ("CONDA_CHANNEL_ALIAS", "$PRIVATE", ["lab"]),
        ("MAMBA_CHANNEL_ALIAS", "$PRIVATE", ["lab"]),
        ("MAMBA_CUSTOM_CHANNELS", "{lab: $PRIVATE}", ["lab"]),
        ("CONDA_CHANNELS", "$PRIVATE/other, $PRIVATE/lab", []),
        ("CONDA_DEFAULT_CHANNELS", "$PRIVATE/lab", ["defaults"]),
    ],
)
def test_variables_take_precedence(
    home: Path, monkeypatch: pytest.MonkeyPatch, name: str, value: str, channels: list[str]
) -> None:
    with (home / "public.yml").open("a") as file:
        file.write("\ndefault_channels: [conda-forge]")
    assert solve(channels) == PUBLIC
    monkeypatch.setenv(name, os.path.expandvars(value))
    assert solve(channels) == PRIVATE


CASES = [
    (CUSTOM, ["lab"], "tool"),
    (CUSTOM, ["lab/label/dev"], "tool"),
    (CUSTOM, ["conda-forge"], "lab::tool"),
    (CUSTOM, ["conda-forge"], "tool[channel=lab]"),
    ("custom_channels: {lab: $PRIVATE/lab}", ["lab"], "tool"),
    ("custom_channels: {conda-forge: $PRIVATE}", [], "tool"),
    ("custom_multichannels: {lab: [$PRIVATE/other, $PRIVATE/lab]}", ["lab"], "tool"),
    ("custom_multichannels: {lab: [$PRIVATE/lab, $PRIVATE/other]}", [], "lab::tool"),
    ("custom_multichannels: {lab: [$PRIVATE/other, $PRIVATE/lab]}", [], "lab::tool"),
    ("mirrored_channels: {lab: [$PRIVATE/lab]}", ["lab"], "tool"),
]


@pytest.mark.parametrize(("settings", "channels", "dependency"), CASES)
def test_a_name_has_the_address_that_the_settings_give_it(
    home: Path, settings: str, channels: list[str], dependency: str
) -> None:
    configure(home, settings)
    assert solve(channels, dependency) == PRIVATE


@pytest.mark.skipif(MICROMAMBA is None, reason="micromamba is not installed")
@pytest.mark.parametrize(
    ("file", "settings", "channels", "dependency"),
    [*((file, *CASES[0]) for file in FILES), *((".condarc", *case) for case in CASES[1:])],
)
def test_micromamba_chooses_the_same_package(
    home: Path, file: str, settings: str, channels: list[str], dependency: str
) -> None:
    configure(home, settings, file)
    packages = solve(channels, dependency)
    options = [f"--channel={name}" for name in channels or ["conda-forge"]]
    command = [str(MICROMAMBA), "install", "--dry-run", "--json", "--offline", *options, dependency]
    variables = dict(os.environ, MAMBA_CHANNEL_ALIAS=(home.parent / "public").as_uri())
    del variables["CONDARC"]  # Unlike conda, micromamba would read no other file.
    actions = json.loads(subprocess.check_output(command, env=variables))["actions"]
    assert packages == [f"{record['name']}=={record['version']}" for record in actions["LINK"]]


def test_the_build_of_another_platform_is_refused_with_the_remedy(home: Path) -> None:
    configure(home, CUSTOM)
    with pytest.raises(CannotDescribe, match="--no-builds"):
        solve(["conda-forge"], "lab::tool=*=osx_1")


def test_a_package_of_a_later_channel_does_not_draw_others_from_there(
    home: Path, tmp_path: Path
) -> None:
    publish_conda(tmp_path / "private/lab", "library", "1")
    publish_conda(tmp_path / "public/conda-forge", "library", "2")
    channels = ["$PRIVATE/lab", "conda-forge"]
    assert solve(channels, "tool", "library=2") == ["library==2", *PRIVATE]
    configure(home, "channel_priority: strict")
    with pytest.raises(BadDescription, match="has no solution"):
        solve(channels, "tool", "library=2")


@pytest.mark.parametrize(
    ("settings", "channel", "problem"),
    [
        ("default_channels: [$PRIVATE/down]", "defaults", "is unreachable"),
        ("custom_channels: {lab: $PRIVATE/down}", "lab", "is unreachable"),
        ("custom_channels: {lab: 'https://localhost/t/secret'}", "lab", "needs a login"),
        ("custom_channels: {lab: $UNSET}", "lab", "is not a URL"),
        ("custom_channels: [lab]", "lab", "has an invalid setting"),
        ("custom_channels: {", "lab", "has invalid YAML"),
        ("", "local", "by its path"),
    ],
)
def test_a_private_channel_that_cannot_be_used_is_an_error(
    home: Path, settings: str, channel: str, problem: str
) -> None:
    with (home / "public.yml").open("a") as file:
        file.write(f"\n{os.path.expandvars(settings)}")
    with pytest.raises(BadDescription, match=problem):
        solve([channel])
