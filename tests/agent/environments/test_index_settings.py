"""A build gets no credentials that the operator has not disclosed."""

import os
import tomllib
from collections.abc import Iterator
from pathlib import Path
from tempfile import NamedTemporaryFile

import pytest

from trimast.agent.environments.failures import BuildFailed
from trimast.agent.environments.index_settings import select_index_settings

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act for other users")

USER = (4711, 4711, (4711,))
NO_FILES = {"PIP_CONFIG_FILE": os.devnull, "UV_CONFIG_FILE": os.devnull}


@pytest.fixture
def private_file() -> Iterator[Path]:
    with NamedTemporaryFile() as file:  # Other users could not enter `tmp_path`.
        yield Path(file.name)


@pytest.mark.parametrize(
    ("variable", "content"),
    [
        ("PIP_CONFIG_FILE", "[global]\nindex-url = https://me:marker@index"),
        ("PIP_CONFIG_FILE", "[global]\nproxy = me:marker@proxy:3128"),
        ("UV_CONFIG_FILE", '[[index]]\nurl = "https://marker@index"'),
        ("UV_CONFIG_FILE", '[pip]\nfind-links = ["https://index?token=marker"]'),
    ],
)
def test_credentials_in_a_file_reach_only_those_who_can_read_it(
    private_file: Path, variable: str, content: str
) -> None:
    private_file.write_text(content)
    environ = NO_FILES | {variable: str(private_file)}
    with pytest.raises(BuildFailed, match="--package-index"):
        select_index_settings(environ, "", USER)
    assert "marker" not in str(select_index_settings(environ, "https://chosen", USER))
    assert "marker" in str(select_index_settings(environ, "", None))
    private_file.chmod(0o644)
    assert "marker" in str(select_index_settings(environ, "", USER))


@pytest.mark.parametrize(
    "variables", [{"https_proxy": "http://me:marker@proxy"}, {"UV_INDEX_TEAM_PASSWORD": "marker"}]
)
def test_credentials_in_variables_need_the_setting(variables: dict[str, str]) -> None:
    with pytest.raises(BuildFailed, match="--package-index"):
        select_index_settings(NO_FILES | variables, "", USER)
    settings = select_index_settings(NO_FILES | variables, "https://me:pass@chosen", USER)
    assert settings.variables.items() >= variables.items()
    assert settings.variables["UV_DEFAULT_INDEX"] == "https://me:pass@chosen"


def test_only_the_index_is_taken_from_a_private_file(private_file: Path) -> None:
    index = '[[index]]\nurl = "https://index"\ndefault = true\n[pip]\nno-index = false\n'
    private_file.write_text(f'link-mode = "symlink" # marker\n{index}target = "/marker"')
    settings = select_index_settings(NO_FILES | {"UV_CONFIG_FILE": str(private_file)}, "", USER)
    assert tomllib.loads(settings.uv_toml) == tomllib.loads(index)
    assert "marker" not in settings.uv_toml


def test_a_malformed_file_does_not_lead_to_the_public_index(private_file: Path) -> None:
    private_file.write_text("[")
    with pytest.raises(BuildFailed, match="repair the agent's uv"):
        select_index_settings(NO_FILES | {"UV_CONFIG_FILE": str(private_file)}, "", USER)
