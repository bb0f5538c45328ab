"""All that a user owns is listed, and work without an owner is found."""

from inspect import get_annotations

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT
from tests.harness.registry.access_commands import ALICE, FOR_ALICE
from tests.harness.registry.job_story import job_info
from tests.harness.registry.users import a_story_with_users
from trimast.framework.operations import create_volume, reserve
from trimast.master.registry.access.auth import GrantAccess, RevokeIdentity
from trimast.master.registry.access.auth_state import AccessState, BrowserSession
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.job_commands.volume_commands import DeleteVolume
from trimast.master.registry.jobs.secrets import SetSecret
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.jobs.volumes import add_volume
from trimast.master.registry.records import JobVolume, SecretKey
from trimast.master.registry.state import RegistryState
from trimast.master.registry.versions import AdoptRules
from trimast.master.views.access.orphans import count_orphans
from trimast.master.views.access.possessions import list_possessions
from trimast.master.views.jobs.health import summarize_jobs
from trimast.model.access import Grant, Level, PossessionKind
from trimast.model.identity import IdentityKind
from trimast.model.ids import JobName
from trimast.model.jobs.volumes import VolumeKey

LISTED = """
    renewals
    jobs records past frameworks job_volumes volumes reserved secrets
    access grants names_of_keys sessions tokens
"""
DETAILS_OF_LISTED = """
    held_by_job
    tasks used held volume_mib operations tasks_of_executor extra_bytes next_of states_of
    gpu_loads
    instances waiting prefetched postponed failing surging running finished dependents readers
    ranges claimed
    numbered awaited variables
    past_of sizes bytes_of open_of finished_of route_claims attempts survivors_on survivors_of
    outbox manifests checkpoints blocks census identities login_expiries logins handovers
"""
HISTORY = """
    dropped_notifications
    completed_tasks completed_frameworks usage requests unused_attempts revoked_users accounts
    members monthly_usage
"""
OF_THE_CLUSTER = """
    job_rules agent_backups backup_holders drills
    epoch leader_id agents roles machines pools pool_machines at_ms clock backups identity
    removed_agents restore slurm_ids command_version rules_version changes skew_ms commit_index
    authorities version revoked_masters retired_masters lockout
    retired_hosts autopilot origins shut_out unstarted_masters policy provider group_grants
"""


def test_each_part_of_the_registry_is_listed_or_known_to_need_no_listing() -> None:
    parts = map(get_annotations, (RegistryState, JobsState, AccessState))
    names = {name for part in parts for name in part if not name.startswith("_")}
    classified = (LISTED + DETAILS_OF_LISTED + HISTORY + OF_THE_CLUSTER).split()
    assert names == set(classified), "if users own the new part, add it to `list_possessions`"


def test_each_kind_is_listed_for_its_owner_and_nobody_else() -> None:
    story = a_story_with_users()
    upload = {"value": f"trimast:carl#sha256={'0' * 64}", "output_file": "data"}
    story.decide(SubmitJob(job_info(name="nightly", cron="@daily", uris=[upload])), "carl")
    story.decide(SubmitJob(job_info(name="over")), "carl")
    story.decide(ControlJob(JobName("over"), JobAction.CANCEL))
    story.decide(SetSecret(SecretKey("PW", user="carl"), b"x", is_text=True), "carl")
    state = story.state
    for name in ("kept", "deleted"):
        key = VolumeKey("carl", name, 0)
        add_volume(state, JobVolume(key, AGENT, key.held_since(1)))
    story.decide(DeleteVolume(VolumeKey("carl", "deleted", 0), AGENT, 1))
    volume = create_volume("db", "v", "data", disk_mib=1, principal="carl")
    state.reserved[AGENT] = reserve("db", principal="carl", cpus=1).resources + volume.resources
    state.access.put_identity(replace(ALICE, name="carl", keys=(b"key",)))
    state.access.put_token(replace(FOR_ALICE, name="carl"), 0)
    state.access.sessions[b"digest"] = BrowserSession(b"digest", b"key", 1, is_link=False)

    def list_kinds(user: str) -> list[PossessionKind]:
        return sorted(item.kind for item in list_possessions(state) if item.owner == user)

    assert list_kinds("carl") == sorted(PossessionKind)
    assert list_kinds("dora") == [PossessionKind.GRANT]


@pytest.mark.parametrize(
    ("change", "orphans", "forbidden"),
    [
        (RevokeIdentity(IdentityKind.USER, "carl"), {"carl": 3}, ()),
        (GrantAccess("carl", None), {"carl": 3}, ()),
        (GrantAccess("carl", Grant(Level.VIEWER)), {"carl": 3}, ()),
        (GrantAccess("carl", Grant(Level.DEVELOPER, roles=("web",))), {}, ("nightly",)),
        (RevokeIdentity(IdentityKind.USER, "dora"), {}, ()),
    ],
)
def test_work_that_its_owner_may_not_run_is_found_before_a_run_is_missed(
    change: Command, orphans: dict[str, int], forbidden: tuple[str, ...]
) -> None:
    story = a_story_with_users()
    story.decide(AdoptRules(3))
    story.state.access.assign_uids()
    story.decide(SubmitJob(job_info(name="nightly", cron="@daily")), "carl")
    story.decide(SubmitJob(job_info(name="local", cron="@daily")), "root", is_enrolled=False)
    story.decide(change)
    assert count_orphans(story.state) == orphans
    assert summarize_jobs(story.state, 0).forbidden == forbidden


def test_a_user_with_a_password_may_have_a_revoked_name() -> None:
    story = a_story_with_users()
    story.decide(RevokeIdentity(IdentityKind.USER, "dora"))
    story.decide(SubmitJob(job_info(name="other")), "dora", is_enrolled=False)
    assert story.state.jobs.open_of["dora"] == 1
    assert count_orphans(story.state) == {}
