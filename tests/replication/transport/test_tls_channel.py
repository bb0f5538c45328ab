"""Two TLS channels, connected without a network."""

from pathlib import Path

import pytest

from tests.harness.replication.certificates import good_tls, master
from trimast.replication.transport.tls_channel import (
    TlsChannel,
    TlsFailed,
    TlsFailure,
    looks_like_tls,
)


def two_ends(directory: Path) -> tuple[TlsChannel, TlsChannel]:
    dialling = good_tls(directory, "a").channel(is_client=True)
    return dialling, good_tls(directory, "b").channel(is_client=False)


def open_ends(directory: Path) -> tuple[TlsChannel, TlsChannel]:
    dialling, accepting = two_ends(directory)
    dialling.begin()
    assert accepting.receive(dialling.to_send()) == b""
    assert dialling.receive(accepting.to_send()) == b""
    assert (dialling.is_open, accepting.is_open) == (True, False)
    accepting.receive(dialling.to_send())
    return dialling, accepting


def test_both_peers_authenticate_and_exchange_data(tmp_path: Path) -> None:
    dialling, accepting = open_ends(tmp_path)
    assert (dialling.peer, accepting.peer) == (master("b"), master("a"))
    text = bytes(range(256)) * 10_000
    dialling.encrypt(text)
    accepting.encrypt(b"short")
    assert accepting.receive(dialling.to_send()) == text
    assert dialling.receive(accepting.to_send()) == b"short"


def test_data_sent_with_the_end_of_the_handshake_arrives(tmp_path: Path) -> None:
    dialling, accepting = two_ends(tmp_path)
    dialling.begin()
    accepting.receive(dialling.to_send())
    dialling.receive(accepting.to_send())
    dialling.encrypt(b"hello")
    assert accepting.receive(dialling.to_send()) == b"hello"


def test_bytes_may_come_one_by_one(tmp_path: Path) -> None:
    dialling, accepting = two_ends(tmp_path)
    dialling.begin()
    for byte in dialling.to_send():
        accepting.receive(bytes([byte]))
    for byte in accepting.to_send():
        dialling.receive(bytes([byte]))
    dialling.encrypt(b"hello")
    heard = b"".join(accepting.receive(bytes([byte])) for byte in dialling.to_send())
    assert heard == b"hello"


def test_a_changed_bit_closes_the_connection(tmp_path: Path) -> None:
    dialling, accepting = open_ends(tmp_path)
    dialling.encrypt(b"hello")
    changed = bytearray(dialling.to_send())
    changed[-1] ^= 1
    with pytest.raises(TlsFailed) as failed:
        accepting.receive(bytes(changed))
    assert failed.value.failure is TlsFailure.BROKEN


def test_a_replayed_tls_record_closes_the_connection(tmp_path: Path) -> None:
    dialling, accepting = open_ends(tmp_path)
    dialling.encrypt(b"hello")
    record = dialling.to_send()
    assert accepting.receive(record) == b"hello"
    with pytest.raises(TlsFailed) as failed:
        accepting.receive(record)
    assert failed.value.failure is TlsFailure.BROKEN


def test_a_plaintext_client_gets_a_tls_alert(tmp_path: Path) -> None:
    _, accepting = two_ends(tmp_path)
    with pytest.raises(TlsFailed) as failed:
        accepting.receive(b"\x00\x00\x00\x10hello")
    assert failed.value.failure is TlsFailure.PLAINTEXT
    assert looks_like_tls(accepting.to_send())
