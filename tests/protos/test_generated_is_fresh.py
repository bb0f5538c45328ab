"""Fails if the generated Python does not match the .proto files."""

from pathlib import Path

from trimast.protos.generate import compiled, generated, stale_files


def test_every_generated_file_is_up_to_date() -> None:
    stale = [path.as_posix() for path in stale_files(compiled(), generated())]
    assert stale == [], "stale: run `make protos`, then commit what it wrote"


def test_missing_changed_and_obsolete_files_are_reported() -> None:
    wanted = {Path("missing"): b"a", Path("changed"): b"b", Path("same"): b"c"}
    present = {Path("changed"): b"B", Path("same"): b"c", Path("left_over"): b"d"}
    assert stale_files(wanted, present) == [Path("changed"), Path("left_over"), Path("missing")]
