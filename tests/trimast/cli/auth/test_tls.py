"""`trimast tls` on the command line."""

import asyncio
from pathlib import Path

from tests.trimast.cli.command import trimast


def test_provision_validates_its_arguments_and_overwrites_nothing(tmp_path: Path) -> None:
    provision = ("tls", "provision", "--dir", str(tmp_path / "out"), "--cluster", "blue")
    for masters, code, words in (
        (",", 2, "--masters should look like"),
        ("m1", 2, "--masters should look like"),
        ("m/1=host", 2, "'m/1' is not a valid name"),
        ("m1=one, m2=two", 0, ""),
        ("m3=three", 2, "is not empty"),
    ):
        ended = asyncio.run(trimast(*provision, "--masters", masters))
        assert (ended.code, ended.err.count("\n")) == (code, 1 if code else 0)
        assert words in ended.err
    assert sorted(path.name for path in (tmp_path / "out" / "masters").iterdir()) == ["m1", "m2"]
    assert all(path.stat().st_mode & 0o77 == 0 for path in (tmp_path / "out").rglob("*"))
