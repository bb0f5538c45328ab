"""Any release of pysyncobj but the audited one is refused."""

import socket

import pytest

from trimast.replication import pinned


def test_the_installed_release_is_the_audited_one() -> None:
    pinned.prepare()
    assert pinned.VERSION == pinned.VERSION_PINNED


def test_another_one_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pinned, "SHA256_PINNED", "0" * 64)
    with pytest.raises(pinned.PysyncobjNotAudited, match="Audit"):
        pinned.prepare()


def test_addresses_can_be_formatted_although_pysyncobj_is_imported() -> None:
    assert socket.inet_ntop(socket.AF_INET, bytes([127, 0, 0, 1])) == "127.0.0.1"
