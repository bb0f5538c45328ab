"""A job sees what its user sees, or the submission names the difference, or it is refused."""

import os
import re
from collections.abc import Iterator
from itertools import combinations, product
from pathlib import PurePath
from typing import Final

import pytest

from tests.harness.wheel import build_wheel
from tests.integration.same_environment.projects import (
    BACKENDS,
    IGNORED_FILES,
    LAYOUTS,
    SPELLINGS,
    TOOLS,
    Combination,
    Spelling,
    list_combinations,
)
from tests.integration.same_environment.workplace import Checkout, Workplace, open_workplace

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others")

LEFT_OUT: Final = {f"file {path}" for path in IGNORED_FILES}
SANDBOX_FILES: Final = ("file stdout", "file stderr", "file .trimast", "file .slurm.")
"""The prefixes of what Trimast adds to a sandbox."""
SCRIPT: Final = SPELLINGS["script"]
INSTALL: Final = 'uv pip install --python "$($RUN sh -c "command -v python")"'


@pytest.fixture(scope="module")
def workplace() -> Iterator[Workplace]:
    with open_workplace(is_offline=False) as opened:
        yield opened


def compare(checkout: Checkout, spelling: Spelling, expected: set[str]) -> None:
    """Check that exactly the expected facts differ in a job, and that its submission names them.

    The files with a token must always differ.
    """
    expected = expected | {f"file {path}" for path in checkout.list_files_with_token()}
    here = checkout.observe(spelling.local).facts
    checkout.run("rm -rf ~/.cache/trimast/notices")  # A later submission does not repeat them.
    there, messages = checkout.observe(spelling.remote)
    differences = {
        key: (here.get(key), there.get(key))
        for key in here.keys() | there.keys()
        if here.get(key) != there.get(key) and not key.startswith(SANDBOX_FILES)
    }
    evidence = f"{spelling.remote}\n{differences}\n{messages}"
    assert differences.keys() == expected, evidence
    words = {word.removeprefix("../") for word in re.findall(r"[\w./-]+", messages)}
    for key in differences:
        name = PurePath(key.partition(" ")[2])
        assert words & {str(path) for path in (name, *name.parents[:-1])}, evidence
    # A warning about a package that is the same would teach users to ignore warnings.
    named = {f"package {word}" for word in words - {"trimast"}}
    assert not named & (here.keys() - expected), evidence


def check_ordinary(checkout: Checkout, spelling: str) -> None:
    list_files = "git status --porcelain --ignored | grep -v __pycache__"
    before = checkout.run(list_files).stdout
    compare(checkout, SPELLINGS[spelling], LEFT_OUT)
    assert checkout.run(list_files).stdout == before


def test_any_two_values_are_combined() -> None:
    rows = [(*row[:3], spelling) for row in list_combinations() for spelling in row.spellings]
    covered = {pair for row in rows for pair in combinations(row, 2)}
    for first, second in combinations(([*TOOLS], [*BACKENDS], [*LAYOUTS], [*SPELLINGS]), 2):
        assert set(product(first, second)) <= covered


def test_a_job_sees_what_its_user_sees() -> None:
    with open_workplace(is_offline=True) as offline:
        checkout = offline.check_out(Combination("uv", "uv_build", "src"))
        for spelling in ("subdirectory", "wrapper", "slurm"):
            check_ordinary(checkout, spelling)
        checkout.run(TOOLS["uv"].add_extra)
        compare(checkout, SCRIPT, {*LEFT_OUT, "package mdurl"})
        remedy = Spelling("trimast run --extra more --file data --file .env probe.py")
        compare(checkout, remedy, set())


@pytest.mark.long
@pytest.mark.parametrize("combination", list_combinations(), ids=str)
def test_only_ignored_files_differ(
    workplace: Workplace, combination: Combination, tmp_path_factory: pytest.TempPathFactory
) -> None:
    checkout = workplace.check_out(combination)
    for spelling in combination.spellings:
        if spelling == "map":
            checkout.run(f"{INSTALL} {build_wheel(tmp_path_factory)}")
        check_ordinary(checkout, spelling)


@pytest.mark.long
def test_a_project_that_only_the_job_installs_is_named(workplace: Workplace) -> None:
    checkout = workplace.check_out(Combination("uv", "unpackaged", "src"))
    checkout.run("""sed -i 's/name = "study"/name = "lab"/' pyproject.toml; uv sync""")
    compare(checkout, SCRIPT, {*LEFT_OUT, "package lab", "module lab", "script lab"})


@pytest.mark.long
@pytest.mark.parametrize("tool", TOOLS)
def test_an_environment_that_has_left_its_lock_is_named(workplace: Workplace, tool: str) -> None:
    checkout = workplace.check_out(Combination(tool, "flit", "src"))
    spelling = SCRIPT
    if add_extra := TOOLS[tool].add_extra:
        checkout.run(add_extra)
        spelling = Spelling("trimast run --extra more probe.py")
    checkout.run(f"{INSTALL} six==1.15.0 tomli")
    compare(checkout, spelling, {*LEFT_OUT, "package six", "package tomli"})


@pytest.mark.long
@pytest.mark.parametrize("tool", [name for name, tool in TOOLS.items() if tool.launcher])
def test_a_stale_lock_is_refused_with_a_remedy_that_works(workplace: Workplace, tool: str) -> None:
    checkout = workplace.check_out(Combination(tool, "unpackaged", "flat"))
    declaration = "Pipfile" if tool == "pipenv" else "pyproject.toml"
    checkout.run(f"sed -i 's/<1.13/==1.14.0/' {declaration}")
    refusal = checkout.run(SCRIPT.remote, code=2).stderr
    remedy = re.search(r"run:? `?([^`\n]+)", refusal)
    assert remedy is not None, refusal
    checkout.run(remedy[1])
    assert checkout.observe(SCRIPT.remote).facts["package six"].startswith("1.14.0 ")
