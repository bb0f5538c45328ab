"""Only the largest users of a disk are stopped, or lose results."""

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from tests.harness.agent.one_agent import KEY
from trimast.agent.disk.hidden_files import HiddenFiles
from trimast.agent.disk.shares import BYTES, Account, SharePolicy, Stage, TaskUse, find_share
from trimast.agent.sandbox.collector.capacity import NOBODY
from trimast.agent.sandbox.collector.growth import SandboxUse
from trimast.agent.sandbox.collector.policy import FinishedSandboxes, Limits
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import SandboxRecord
from trimast.model.ids import LaunchId

RESERVE = Size(640, 0)
WRITER, HOLDER, IDLER = (LaunchId(KEY, fence) for fence in range(3))
BOB = Account(finished=Size(500))


def add_results(finished: FinishedSandboxes, user: str, sizes: list[int]) -> None:
    for size in sizes:
        sandbox = SandboxRecord(KEY, 0, Path(), user)
        finished.add(sandbox)
        finished.resize(sandbox, Size(size))


@given(st.lists(st.integers(0, 999), min_size=1), st.integers(1, 999))
def test_a_share_frees_enough_and_no_more(amounts: list[int], shortage: int) -> None:
    share = find_share(amounts, shortage)
    assert share == 0 or sum(max(0, amount - share) for amount in amounts) >= shortage
    assert sum(max(0, amount - share - 1) for amount in amounts) < shortage


@given(st.lists(st.integers(1, 999)), st.lists(st.integers(1, 999)), st.integers(0, 999))
def test_nobody_pays_for_a_larger_volume(bobs: list[int], mals: list[int], free: int) -> None:
    finished = FinishedSandboxes(Limits(99, 99, 0.1, RESERVE))
    add_results(finished, "bob", bobs)
    add_results(finished, "mal", mals)
    volumes = {"mal": Size(sum(bobs) + 1)}
    finished.shortage.record(SandboxUse(Size(free), finished.list_sizes(), {}))
    victims = finished.choose_for_disk(Size(free), volumes, Size(), is_full=True)
    assert {sandbox.owner for sandbox in victims} <= {"mal"}


def test_beside_a_larger_volume_a_user_replaces_their_own_results() -> None:
    finished = FinishedSandboxes(Limits(99, 99, 0.1, RESERVE))
    volumes = {"mal": Size(9_000)}
    add_results(finished, "bob", [400])
    add_results(finished, "ann", [3_000])
    finished.shortage.record(SandboxUse(Size(1_200), finished.list_sizes(), {}))
    assert not finished.choose_for_disk(Size(1_200), volumes, Size(), is_full=False)
    add_results(finished, "bob", [700])
    finished.shortage.record(SandboxUse(Size(500), finished.list_sizes(), {}))
    [victim] = finished.choose_for_disk(Size(500), volumes, Size(), is_full=True)
    assert (victim.owner, victim.size) == ("bob", Size(400))


@given(st.lists(st.integers(1, 999)), st.integers(1, 999), st.integers(0, 999), st.booleans())
def test_no_growth_costs_a_result_before_a_larger_user_is_stopped(
    older: list[int], added: int, free: int, is_full: bool
) -> None:
    finished = FinishedSandboxes(Limits(99, 99, 0.1, RESERVE))
    volumes = {"mal": Size(sum(older) + added + 1)}
    for sizes, room in ((older, Size(free + added)), ([added], Size(free))):
        add_results(finished, "bob", sizes)
        use = SandboxUse(room, finished.list_sizes(), {}, stoppable=volumes)
        finished.shortage.record(use)
        assert not finished.choose_for_disk(room, volumes, Size(), is_full=is_full)


def test_an_unfinished_job_that_has_filled_the_disk_gives_way_until_the_agent_resumes() -> None:
    finished = FinishedSandboxes(Limits(99, 99, 0.1, RESERVE))
    add_results(finished, "bob", [RESERVE.bytes] * 9)
    for group in finished.groups.values():
        group.is_running = True
    logs = Size(2)
    for free in (Size(RESERVE.bytes - 1, 10**6), Size(2 * RESERVE.bytes - 9, 10**6)):
        finished.shortage.record(SandboxUse(free, finished.list_sizes(), {}))
        assert finished.choose_for_disk(free, {}, logs, is_full=True)


def test_a_lone_user_may_use_all_but_the_reserve() -> None:
    policy = SharePolicy(RESERVE)
    mal = Account(pinned=Size(10**6))
    policy.review({"mal": mal}, RESERVE)
    assert not policy.restrictions
    policy.review({"mal": mal, "bob": BOB}, RESERVE)
    assert list(policy.restrictions) == ["mal"]


def test_clones_do_not_make_a_disk_with_room_look_nearly_full() -> None:
    policy = SharePolicy(RESERVE)
    accounts = {"mal": Account(pinned=Size(10**6)), "bob": BOB}
    policy.review(accounts, Size(5_000), used=Size(15_000))
    assert not policy.restrictions


def test_clones_neither_cause_nor_prolong_a_restriction() -> None:
    policy = SharePolicy(RESERVE)
    cloner = Account(pinned=Size(60_000), duplicated=Size(54_000))
    policy.review({"mal": Account(pinned=Size(9_000)), "bob": cloner}, Size())
    assert list(policy.restrictions) == ["mal"]
    policy.review({"mal": cloner, "bob": cloner}, Size(3_000))
    assert not policy.restrictions


def test_nobody_is_stopped_for_what_can_be_deleted_or_is_not_theirs() -> None:
    policy = SharePolicy(RESERVE)
    policy.review({"ann": Account(pinned=Size(9_000), finished=Size(2_000)), "bob": BOB}, Size())
    assert not policy.restrictions
    policy.review({"ann": Account(pinned=Size(900)), NOBODY: Account(pinned=Size(9_000))}, Size())
    assert not policy.restrictions


def test_a_user_is_stopped_may_clean_up_and_is_barred_if_they_write_instead() -> None:
    policy = SharePolicy(RESERVE)
    tasks = {
        WRITER: TaskUse(private=Size(), growth=Size(100)),
        HOLDER: TaskUse(private=Size(100), growth=Size()),
        IDLER: TaskUse(private=Size(1), growth=Size(1)),
    }

    def review(pinned: int) -> tuple[Stage, set[LaunchId]] | None:
        policy.review({"mal": Account(Size(pinned), tasks=tasks), "bob": BOB}, Size(9_000 - pinned))
        restriction = policy.restrictions.get("mal")
        if restriction is None:
            return None
        return restriction.stage, set(restriction.to_stop)

    assert review(8_000) is None
    assert review(8_500) == (Stage.STOPPING, {WRITER, HOLDER})
    del tasks[WRITER], tasks[HOLDER]
    assert review(8_400) == (Stage.CLEANUP, set())
    assert review(8_500) == (Stage.BARRED, {IDLER})
    assert review(8_000) == (Stage.CLEANUP, set())
    assert review(7_000) is None


def test_hidden_files_that_the_kernel_counts_stop_only_their_task() -> None:
    idle = TaskUse(Size(), Size())
    tasks = {HOLDER: TaskUse(Size(), Size(), hidden=HiddenFiles.SOCKET), IDLER: idle}
    mal = Account(pinned=Size(9_000), tasks=tasks, has_quota=True)
    policy = SharePolicy(RESERVE)
    policy.review({"mal": mal, "bob": BOB}, Size())
    assert policy.restrictions["mal"].to_stop == {HOLDER}


@given(st.integers(5_000, 20_000), st.sampled_from(["mal", "bob"]))
def test_a_suspicion_spares_only_the_other_users(hidden_bytes: int, suspect: str) -> None:
    accounts = {"mal": Account(pinned=Size(4_000)), "bob": BOB}
    policy = SharePolicy(RESERVE)
    policy.review(accounts, Size(), suspected={suspect: Size(hidden_bytes)})
    assert policy.restrictions.keys() == {suspect} & {"mal"}


def test_a_task_within_its_request_is_stopped_last() -> None:
    policy = SharePolicy(RESERVE)
    tasks = {
        HOLDER: TaskUse(private=Size(6_000), growth=Size(100), requested_bytes=7_000),
        WRITER: TaskUse(private=Size(2_000), growth=Size(100), requested_bytes=1_000),
    }
    for expected in (WRITER, HOLDER):
        policy.review({"mal": Account(Size(8_000), tasks=tasks), "bob": BOB}, Size())
        assert policy.restrictions["mal"].to_stop == {expected}
        del tasks[expected]


@given(st.integers(RESERVE.bytes, 2 * RESERVE.bytes - 1))
def test_shares_apply_for_as_long_as_the_agent_accepts_no_tasks(free_bytes: int) -> None:
    policy = SharePolicy(RESERVE)
    tasks = {HOLDER: TaskUse(private=Size(8_000), growth=Size())}
    accounts = {"mal": Account(Size(8_000), tasks=tasks), "bob": BOB}
    free = Size(free_bytes)
    policy.review(accounts, free)
    assert not policy.restrictions
    assert policy.is_tight(free, is_full=True)
    policy.review(accounts, free, is_full=True)
    assert list(policy.restrictions) == ["mal"]
    assert policy.restrictions["mal"].to_stop == {HOLDER}


def test_a_runaway_task_is_no_victim_of_a_larger_volume() -> None:
    policy = SharePolicy(RESERVE)
    accounts = {"ann": Account(pinned=Size(7_000)), "bob": BOB}
    policy.review(accounts, Size(2_500))
    accounts["mal"] = Account(pinned=Size(2_500))
    policy.review(accounts, Size())
    assert policy.find_victims(accounts, BYTES, outdated=()) == {"ann", "bob"}
