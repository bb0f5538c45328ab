"""`docs/development/pysyncobj-defects.md` explains each defect or rule that comments cite."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs" / "development" / "pysyncobj-defects.md"
CITING = ("replication", "tests/replication", "tests/simulation/raft")
CODE = re.compile(r"(?<!noqa: )(?<!noqa: N80\d, )\b[SNR]\d{1,2}[a-g]?\b")


def cited() -> dict[str, str]:
    """Each cited code, with a file that cites it."""
    paths = [path for directory in CITING for path in (ROOT / directory).rglob("*.py")]
    return {
        code: str(path.relative_to(ROOT))
        for path in paths
        for code in CODE.findall(path.read_text(encoding="utf-8"))
    }


def test_every_cited_code_has_a_row() -> None:
    rows = re.findall(r"^\| ([^|]+) \|", PAGE.read_text(encoding="utf-8"), re.M)
    explained = {code for row in rows for code in row.split(", ")}
    assert {code: path for code, path in cited().items() if code not in explained} == {}


def test_every_file_that_the_page_names_exists() -> None:
    engine, tests = ROOT / "replication", ROOT / "tests/replication"
    names = re.findall(r"`([\w./]+\.py)`", PAGE.read_text(encoding="utf-8"))
    places = (engine, tests, ROOT, ROOT / "tests")
    assert [name for name in names if not any((at / name).exists() for at in places)] == []
