"""Only three places of the source know about earlier releases."""

import re
import subprocess

import pytest

from tests.harness.sources import ROOT

PLACES = ("master/migrations/", "agent/migrations.py", "trimast/model/releases.py")
SOURCE = ("agent", "deploy", "master", "protos", "replication", "trimast")
FOREIGN = re.compile(r"_pb2|protos/mesos/|/uplot\.|\.lock$|\.(png|svg|ico|woff2?)$")
RELEASE = re.compile(
    r"""
    \b[Rr]eleases?[\s#"]+(before\s+|since\s+)?\d+\.\d
    | \b([Aa]gents?|[Mm]asters?|[Cc]lients?|[Ll]aunchers?|rules|chart|[Bb]efore|[Ss]ince|[Tt]rimast)
      [\s#"-]+((of|from)\s+)?[12]\.[0-2]\b(?!\.\d*[1-9]|\s*(s|ms|%|x)\b)
    | _(of|in|before|since)_[12]_\d\b
    """,
    re.VERBOSE | re.IGNORECASE,
)
BARE_VERSION = re.compile(r"SINCE\b.*= \d|Since\(\d|(rules|command)_version ([<>]=?|==) \d")


def list_source_files():
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", *SOURCE]
    names = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    wanted = (name for name in names if not name.startswith(PLACES) and not FOREIGN.search(name))
    return [ROOT / name for name in wanted if (ROOT / name).is_file()]


def test_no_other_source_names_a_release():
    found = [
        f"{path.relative_to(ROOT)}: {match[0]}"
        for path in list_source_files()
        for pattern in (RELEASE, BARE_VERSION)
        for match in pattern.finditer(path.read_text(encoding="utf-8"))
    ]
    assert found == [], "ask for a rule by its name, or convert old data where it is read"


@pytest.mark.parametrize(
    "text",
    [
        "# Release 1.2 refuses it.",
        "as in release\n    # 2.1",
        "Masters of 1.2 know no rules.",
        "a wrong clock before 1.2.",
        "state.has_rules_of_2_0",
        "_GRACE_OF_1_0 = 5",
    ],
)
def test_the_name_of_a_release_is_found(text):
    assert RELEASE.search(text)


@pytest.mark.parametrize("text", ["max(1.0, wait_s)", "TLS 1.2", "Metadata-Version: 2.1"])
def test_other_numbers_are_allowed(text):
    assert not RELEASE.search(text)
