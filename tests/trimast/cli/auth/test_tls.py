"""`trimast tls` on the command line."""

import asyncio
from pathlib import Path

from tests.harness.clients.command import invoke


def test_provision_validates_its_arguments_and_overwrites_nothing(tmp_path: Path) -> None:
    provision = ("tls", "provision", "--dir", str(tmp_path / "out"), "--cluster", "blue")
    for masters, code, words in (
        (",", 2, "--masters should look like"),
        ("m1", 2, "--masters should look like"),
        ("m/1=host", 2, "'m/1' is not a valid name"),
        ("m1=10.0.0.1:5052", 2, "without a port, such as m1=10.0.0.1"),
        ("m1=one,m2=a b", 2, "'a b' is not a valid host for m2"),
        ("m1=10.0.0.256", 2, "is not a valid host"),
        ("m1=one.example, m2=10.0.0.2", 0, ""),
        ("m3=three", 2, "is not empty"),
    ):
        ended = asyncio.run(invoke(*provision, "--masters", masters))
        assert (ended.code, ended.err.count("\n")) == (code, 1 if code else 0)
        assert words in ended.err
        assert (tmp_path / "out").exists() == (words in ("", "is not empty"))
    assert sorted(path.name for path in (tmp_path / "out" / "masters").iterdir()) == ["m1", "m2"]
    assert all(path.stat().st_mode & 0o77 == 0 for path in (tmp_path / "out").rglob("*"))
