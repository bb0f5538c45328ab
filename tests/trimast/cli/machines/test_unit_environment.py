"""`trimast start` keeps what the operator has written into the environment file of a unit."""

from pathlib import Path

import pytest

from deploy.release import ROOT
from trimast.cli.machines.unit_environment import point_to, points_to

SETTINGS = Path("/srv/agent/settings.toml")
POINTER = f"TRIMAST_CONFIG={SETTINGS}\n"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (f"{POINTER}AWS_REGION=north\n", f"{POINTER}AWS_REGION=north\n"),
        ("TRIMAST_ATTRIBUTES=rack:a", f"TRIMAST_ATTRIBUTES=rack:a\n{POINTER}"),
        ("TRIMAST_CONFIG=/other\n", f"# TRIMAST_CONFIG=/other\n{POINTER}"),
        (f"# {POINTER}", f"# {POINTER}{POINTER}"),
    ],
)
def test_lines_permissions_and_links_are_kept(tmp_path: Path, before: str, after: str) -> None:
    target = tmp_path / "managed"
    target.write_text(before)
    target.chmod(0o640)
    link = tmp_path / "agent.env"
    link.symlink_to(target)
    point_to(link, SETTINGS)
    assert target.read_text() == after
    assert target.stat().st_mode & 0o777 == 0o640


def test_a_new_file_is_private(tmp_path: Path) -> None:
    file = tmp_path / "agent.env"
    point_to(file, SETTINGS)
    assert points_to(file, SETTINGS)
    assert file.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("kind", ["master", "agent"])
def test_an_example_does_not_override_the_settings(
    tmp_path: Path, kind: str, capsys: pytest.CaptureFixture[str]
) -> None:
    example = (ROOT / f"deploy/systemd/{kind}.env.example").read_text()
    file = tmp_path / "unit.env"
    file.write_text(f"{example}AWS_REGION=north\n")
    point_to(file, SETTINGS)
    active = [line for line in file.read_text().splitlines() if not line.startswith("#")]
    assert active == ["AWS_REGION=north", POINTER.strip()]
    assert "TRIMAST_IDENTITY" in capsys.readouterr().err
