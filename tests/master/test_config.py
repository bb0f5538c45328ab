"""The settings of a master."""

from pathlib import Path
from typing import Any

import pytest
from msgspec import Struct

from trimast.master.config import MasterConfig
from trimast.process.settings import derive_settings


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"dns_port": 65_536}, "dns_port must be between 0 and 65535, not 65536"),
        (
            {"backup_store": "s3://bucket"},
            "backup_store needs backup_dir, where backups are written first",
        ),
        ({"backups_kept": 0}, "backups_kept must be at least 1, not 0"),
        ({"job_order": "size"}, "job_order must be one of share, age, need, not 'size'"),
        ({"election_timeout_min_ms": 800}, "election_timeout_max_ms must be at least 801"),
        ({"agent_ping_ms": 20_000}, "agent_timeout_ms must be at least 40000"),
    ],
)
def test_an_invalid_setting_is_named(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        MasterConfig(data_dir=Path("data"), **settings)


def test_a_setting_of_another_type_is_not_passed_on_unconverted() -> None:
    class Settings(Struct):
        jobs_max: str = ""

    with pytest.raises(TypeError, match="jobs_max has another type"):
        derive_settings(Settings, MasterConfig(data_dir=Path("data")))
