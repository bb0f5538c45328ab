"""The spellings of volumes, and the ids under which agents keep them."""

from typing import Any

import pytest

from tests.harness.agent.job_tasks import a_job
from trimast.model.jobs.additions import find_required_version
from trimast.model.jobs.volumes import VolumeClaim, VolumeKey, parse_volume_id


@pytest.mark.parametrize(
    ("text", "claims"),
    [
        ("db_data:/var/lib/mysql", (VolumeClaim("db_data", "/var/lib/mysql", 1024),)),
        ("db:/db:2G", (VolumeClaim("db", "/db", 2048),)),
        ("/srv/db:/db", (VolumeClaim("j@host"),)),
        ("/srv/db:/db:shared", ()),
        ("/srv/db:/db:ro", ()),
        ("./db:/db", ()),
        ("app.conf:/etc/app.conf:ro", ()),
    ],
)
def test_only_data_on_one_machine_is_claimed(text: str, claims: tuple[VolumeClaim, ...]) -> None:
    job = a_job(image="db", service=True, volumes=[text], uris=["/srv/app.conf"])
    assert job.run.claims == claims


def test_a_claim_is_kept_from_older_masters() -> None:
    assert find_required_version(a_job(volumes=["db:data"])) == 2


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"volumes": ["db:/db"]}, "example: db:data"),
        ({"volumes": ["db:a", "db:b"]}, "twice"),
        ({"volumes": ["db:/db:ro"], "image": "db"}, "cannot be read-only"),
        ({"volumes": ["_db:/db"], "image": "db"}, "not a valid volume name"),
        ({"volumes": ["db:a"], "service": True, "update": {"surge": "always"}}, "one writer"),
    ],
)
def test_an_invalid_volume_is_refused(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        a_job(**fields)


@pytest.mark.parametrize("owner", ["", "ann", "a+b/c@example.org"])
def test_an_id_tells_whose_volume_it_is(owner: str) -> None:
    key = VolumeKey(owner, "db", 3)
    held = key.held_since(7)
    assert parse_volume_id(held.persistence_id) == (key, held)
