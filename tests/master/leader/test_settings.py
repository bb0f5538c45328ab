"""Settings that depend on the size of the cluster."""

from master.leader.settings import LeaderSettings


def test_with_many_agents_each_is_pinged_less_often() -> None:
    settings = LeaderSettings(agent_ping_ms=2_000, agent_timeout_ms=30_000)
    assert settings.ping_interval_ms(3) == 2_000
    assert settings.ping_interval_ms(2_000) == 4_000
    assert settings.ping_interval_ms(1_000_000) == 10_000, "three fit into the silence it allows"
