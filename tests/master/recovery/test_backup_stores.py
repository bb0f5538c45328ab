"""The choice of the newest backup in a store."""

from io import BytesIO
from pathlib import Path

import pytest

from trimast.master.recovery.backup_stores import download_backup
from trimast.replication.recovery.backup_file import BackupRefused

NEWEST = "prod-20200102T000000Z.10.aa.backup"


def choose_beside(store: Path, other: str) -> str:
    (store / NEWEST).touch()
    (store / f"prod-{other}.backup").touch()
    return download_backup(f"file://{store}", None, BytesIO()).url


@pytest.mark.parametrize(
    "other", ["29990101T000000Z", "29990101T000000Z.9.bb", "20200103T000000Z.9.aa"]
)
def test_a_wrong_clock_does_not_make_a_backup_the_newest(tmp_path: Path, other: str) -> None:
    assert choose_beside(tmp_path, other).endswith(NEWEST)


def test_a_later_backup_of_a_younger_namesake_is_not_passed_over(tmp_path: Path) -> None:
    with pytest.raises(BackupRefused, match="two clusters have this name; name one"):
        choose_beside(tmp_path, "20200103T000000Z.9.bb")


def test_a_choice_from_a_cached_listing_has_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TRIMAST_STORE_CACHE_TIME", "6m")
    (tmp_path / NEWEST).touch()
    assert "for up to 6m" in download_backup(f"file://{tmp_path}", None, BytesIO()).warning
    assert not download_backup(f"file://{tmp_path}/{NEWEST}", None, BytesIO()).warning
