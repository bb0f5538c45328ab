"""A master obeys its own values only until the registry has a policy."""

from pathlib import Path

from trimast.auth.identity_directory import write_private
from trimast.master.config import MasterConfig
from trimast.master.registry.records import PolicyRecord
from trimast.master.registry.state import RegistryState
from trimast.master.server.policy import CurrentPolicy
from trimast.model.passwords import parse_passwords
from trimast.model.policy import ClusterPolicy


def test_the_registry_overrides_the_file_and_differences_are_listed(tmp_path: Path) -> None:
    write_private(tmp_path / "passwords", b"ann s3cret")
    config = MasterConfig(
        data_dir=tmp_path, jobs_max=7, backups_kept=2, credentials=tmp_path / "passwords"
    )
    registry = RegistryState()
    policy = CurrentPolicy(config, registry, given=["preempt"])
    seen: list[ClusterPolicy] = []
    policy.follow(seen.append)
    assert not policy.list_ignored()

    passwords = parse_passwords("ann s3cret", b"another salt")
    registry.policy = PolicyRecord(
        (("backups_kept", 2), ("credentials", passwords), ("place_jobs", False), ("preempt", True))
    )
    policy.refresh()
    policy.refresh()
    assert seen == [
        ClusterPolicy(jobs_max=7, backups_kept=2),
        ClusterPolicy(backups_kept=2, place_jobs=False, preempt=True),
    ]
    assert policy.find_passwords() == passwords
    assert policy.list_ignored() == {"jobs_max": "7", "preempt": "false"}
