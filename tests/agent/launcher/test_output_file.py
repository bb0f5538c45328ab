"""A task does not succeed if the process that stores its output has lost a part of it."""

import resource

import pytest

from tests.harness.launcher.rig import Plain, Rig

ROOM_BYTES = 1000


@pytest.mark.parametrize("writer", ["terminal", "streams"])
@pytest.mark.parametrize(("excess", "own_code", "code"), [(0, 0, 0), (1, 0, 1), (100_000, 7, 7)])
def test_lost_output_is_reported(
    rig: Rig, writer: str, excess: int, own_code: int, code: int
) -> None:
    settings: Plain = {
        "terminal": {"socket": str(rig.directory / "t.tty"), "rows": 24, "columns": 80},
        "streams": {"output": "/dev/null"},
    }
    limits = {"rlimits": [[resource.RLIMIT_FSIZE, ROOM_BYTES, ROOM_BYTES]]}
    script = f"head -c {ROOM_BYTES + excess} /dev/zero; exit {own_code}"
    rig.start("t", script, restrictions=limits, **{writer: settings[writer]})
    assert rig.next()["phase"] == "running"
    assert rig.next()["exit_code"] == code
    assert (rig.boxes / "t.stderr").read_text().count("stdout is incomplete") == bool(excess)


def test_an_output_file_ends_at_its_first_failed_write(rig: Rig) -> None:
    output = rig.directory / "output"
    limits = {"rlimits": [[resource.RLIMIT_FSIZE, ROOM_BYTES, 2 * ROOM_BYTES]]}
    script = f"""
        head -c {ROOM_BYTES + 1} /dev/zero
        until grep -q '/output is incomplete' {rig.boxes}/t.stderr; do sleep 0.01; done
        prlimit --pid $PPID --fsize={2 * ROOM_BYTES}
        echo later
    """
    rig.start("t", script, restrictions=limits, streams={"output": str(output)})
    assert rig.next()["phase"] == "running"
    assert rig.next()["exit_code"] == 1
    assert (rig.boxes / "t.stdout").read_text().endswith("later\n")
    assert output.read_bytes() == bytes(ROOM_BYTES)
