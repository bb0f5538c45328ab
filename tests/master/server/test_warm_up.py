"""A master to which most agents have yet to connect."""

from trimast.master.server.warm_up import ARRIVALS_APART_MAX_MS, WARM_UP_MAX_MS, WarmUp


def test_a_master_is_cold_until_its_agents_have_connected_or_are_overdue() -> None:
    now_ms = 0
    warm_up = WarmUp(lambda: now_ms, lambda: 10_000)
    assert warm_up.is_cold()
    warm_up.count_connected = lambda: 9_900
    assert not warm_up.is_cold()
    warm_up.count_connected = lambda: 5_000
    now_ms = WARM_UP_MAX_MS
    assert not warm_up.is_cold()


def test_a_small_cluster_needs_no_warm_up() -> None:
    warm_up = WarmUp(lambda: 0, lambda: 100)
    assert not warm_up.is_cold()
    assert not warm_up.are_agents_arriving()


def test_only_additional_agents_hold_up_the_deadlines() -> None:
    now_ms = 0
    warm_up = WarmUp(lambda: now_ms, lambda: 10_000)
    warm_up.count_connected = iter((100, 200, 199, 200, 201)).__next__
    for is_expected in (True, True, False, False, True):
        now_ms += ARRIVALS_APART_MAX_MS
        assert warm_up.are_agents_arriving() is is_expected


def test_a_deposed_leader_warms_up_again_until_the_last_agent_has_arrived() -> None:
    now_ms = 0
    connected = 10_000
    warm_up = WarmUp(lambda: now_ms, lambda: 10_000)
    warm_up.count_connected = lambda: connected
    assert not warm_up.are_agents_arriving()
    now_ms = 2 * WARM_UP_MAX_MS
    warm_up.restart()
    connected = 8_000
    assert warm_up.is_cold()
    connected = 9_990
    assert warm_up.are_agents_arriving()
