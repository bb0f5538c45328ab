"""The recovery key, the record of backups, and the hold after a restore."""

from tests.harness.registry.job_story import JOB
from tests.harness.registry.story import Story
from trimast.master.registry.cluster.backups import RecordBackup, ReleaseHold, SetRecoveryKey
from trimast.master.registry.outcome import APPLIED
from trimast.master.registry.records import RestoreRecord
from trimast.model.ids import MasterId
from trimast.model.refusal import Refused


def test_only_a_backup_for_the_current_key_is_recorded() -> None:
    told = Story()
    assert told.decide(SetRecoveryKey("new")) == APPLIED
    assert isinstance(told.decide(RecordBackup(MasterId("m1"), "old")), Refused)
    assert told.decide(RecordBackup(MasterId("m1"), "new")) == APPLIED


def test_a_release_skips_forgotten_jobs() -> None:
    told = Story()
    told.state.restore = RestoreRecord(is_held=True)
    assert told.decide(ReleaseHold((JOB,), is_last=True)) == APPLIED
