import os
from pathlib import Path

import pytest

from trimast.process.package_index import index_variables, read_uv_settings

NO_FILES = {"PIP_CONFIG_FILE": os.devnull, "UV_CONFIG_FILE": os.devnull}
ALWAYS = {"UV_SYSTEM_CERTS": "1"}


def test_only_variables_about_the_index_are_passed_on() -> None:
    passed = {"UV_INDEX_TEAM_PASSWORD": "marker", "https_proxy": "http://p", "SSL_CERT_DIR": "/c"}
    others = {"AWS_SECRET_ACCESS_KEY": "marker", "UV_PUBLISH_TOKEN": "marker", "UV_CACHE_DIR": "/"}
    assert index_variables(NO_FILES | passed | others) == ALWAYS | passed


def test_the_settings_of_pip_are_translated_in_its_order(tmp_path: Path) -> None:
    (tmp_path / ".pip").mkdir()
    (tmp_path / ".pip/pip.conf").write_text(
        "[install]\nindex_url = http://a%40b@install\n"
        "[global]\nindex-url = http://global\ncert = /file\n"
        f"extra-index-url =\n  http://one\n  http://two\nfind-links = {tmp_path} /missing\n"
    )
    environ = {"HOME": str(tmp_path), "UV_CONFIG_FILE": os.devnull, "PIP_CERT": "/variable"}
    expected = {
        "UV_DEFAULT_INDEX": "http://a%40b@install",
        "UV_INDEX": "http://one http://two",
        "UV_INDEX_STRATEGY": "unsafe-best-match",
        "UV_FIND_LINKS": str(tmp_path),
        "SSL_CERT_FILE": "/variable",
    }
    assert index_variables(environ).items() >= expected.items()


def test_a_machine_without_an_index_never_asks_the_public_one() -> None:
    environ = NO_FILES | {"PIP_NO_INDEX": "1"}
    assert index_variables(environ) == ALWAYS | {"UV_OFFLINE": "1"}
    assert index_variables(environ | {"PIP_FIND_LINKS": "/"})["UV_DEFAULT_INDEX"] == "/"


def test_an_index_in_the_variables_of_uv_wins() -> None:
    of_uv = {"UV_INDEX_URL": "http://uv"}
    assert index_variables(NO_FILES | of_uv | {"PIP_INDEX_URL": "http://pip"}) == ALWAYS | of_uv


@pytest.mark.parametrize(
    ("settings", "wins"),
    [('[[index]]\nurl = "http://uv"', True), ("[pip]\nno-index = true", True), ("[", False)],
)
def test_an_index_in_the_file_of_uv_wins(tmp_path: Path, settings: str, wins: bool) -> None:
    (tmp_path / "uv.toml").write_text(settings)
    environ = NO_FILES | {"UV_CONFIG_FILE": f"{tmp_path}/uv.toml", "PIP_INDEX_URL": "http://pip"}
    assert read_uv_settings(environ) == settings
    assert ("UV_DEFAULT_INDEX" not in index_variables(environ)) is wins


def test_a_further_index_does_not_replace_that_of_pip_with_the_public_one() -> None:
    variables = index_variables(NO_FILES | {"UV_INDEX": "http://uv", "PIP_INDEX_URL": "http://pip"})
    assert variables == ALWAYS | {"UV_INDEX": "http://uv", "UV_DEFAULT_INDEX": "http://pip"}
