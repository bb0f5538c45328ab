"""Jobs that run an image as it is: with its entrypoint, its ports and volumes."""

import tomllib
from typing import Any

import pytest

from tests.harness.leader.job_cluster import HEALTHY_MS, JobCluster, an_agent
from tests.harness.programs.containers import ROOT
from trimast.master.api.jobs.parser import check_launchable
from trimast.master.registry.job_commands.submission import FinishUpdate, JobAction
from trimast.master.registry.services.addresses import address_of
from trimast.master.views.jobs.explanations import warnings_about
from trimast.model.agent import AgentInfo
from trimast.model.ids import JobName
from trimast.model.jobs.parser import job_from_fields
from trimast.model.resource_syntax import resources_from_text

WEB = JobName("web")
AGENT = AgentInfo("host", 5051, resources_from_text("cpus:4;mem:999;ports:[80-80,31000-31009]"))


def deploy(**fields: Any) -> JobCluster:
    cluster = JobCluster()
    cluster.surge = "auto"
    for name in ("a1", "a2"):
        cluster.connect(name, AGENT)
    cluster.deploy(**{"command": None, "image": "web", "count": 1, **fields})
    cluster.settle()
    return cluster


def test_published_ports_come_first_and_the_task_listens_on_the_container_ports() -> None:
    cluster = deploy(publish=[6379, "80:8080"], ports=1, args=["-v"], health={"port": "PORT1"})
    [task] = [each.task for each in cluster.started]
    assert task.container is not None
    assert task.health_check is not None
    mapped = [(e.host_port, e.container_port) for e in task.container.port_mappings[::2]]
    assert mapped == [(31000, 6379), (80, 8080), (31001, 31001)]
    variables = dict(task.command.environment)
    assert [variables[name] for name in ("PORT", "PORT1", "PORT2")] == ["6379", "8080", "31001"]
    assert (task.command.value, task.command.arguments) == ("", ("-v",))
    assert task.health_check.check.probe.port == 8080


def test_a_static_port_has_an_address_and_one_instance_per_agent() -> None:
    cluster = deploy(command="x", image=None, publish=["80:80"], count=3)
    addresses = [address_of(cluster.registry, WEB, number) for number in range(3)]
    assert [each and each.first for each in addresses] == ["host:80", "host:80", None]
    assert cluster.started[0].task.container is None


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [({"publish": ["81:80"]}, "--ports"), ({"volumes": ["/srv2/a:/a"]}, "--volume-host-roots")],
)
def test_what_no_agent_allows_is_reported_at_once(fields: dict[str, Any], remedy: str) -> None:
    cluster = deploy(**fields)
    assert (cluster.started, remedy in str(warnings_about(cluster.leader.state, WEB))) == ([], True)


def test_an_instance_with_a_writable_volume_stays_with_its_data() -> None:
    fields: dict[str, Any] = {"volumes": ["/srv/redis:/data"], "command": None, "count": 1}
    cluster = deploy(**fields)
    cluster.connect("a0", an_agent(cpus=64, mem_mib=64_000))
    cluster.deploy(image="newer", **fields)
    for _ in range(2 * HEALTHY_MS // 100):
        cluster.settle(100)
        assert len(cluster.all_running) <= 1
    assert len(cluster.started) == 2
    assert len({each.task.agent_id for each in cluster.started}) == 1


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        (
            {"publish": ["80/sctp"]},
            r"publish: '80/sctp' is not a valid port \(examples: 6379, 8080:80",
        ),
        ({"publish": [70_000]}, "publish: '70000' is not a valid port"),
        ({"publish": ["80:80", "80:81"]}, "publish: names the port 80 twice"),
        ({"publish": [80], "network": "host"}, "publish: on the network `host`.*8080:8080"),
        ({"volumes": ["/data"]}, "volumes: '/data' is not a valid volume .*/srv/redis:/data"),
        ({"volumes": ["/a:/b"], "image": None, "command": "x"}, "volumes: needs `image`"),
        ({"args": ["-v"], "command": "x"}, "args: are for the entrypoint"),
        ({"image": None}, "command: is required"),
    ],
)
def test_invalid_settings_are_refused(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        check_launchable(job_from_fields({"name": "web", "image": "web", **fields}))


@pytest.mark.parametrize("name", ["postgres", "webapp", "mysql", "wordpress"])
def test_the_documented_job_files_are_valid(name: str) -> None:
    fields = tomllib.loads((ROOT / f"deploy/services/{name}.toml").read_text())
    check_launchable(job_from_fields(fields))


@pytest.mark.parametrize(
    ("volumes", "mistake", "attempts_at_once"),
    [
        (["/srv/redis:/data"], {}, 1),
        (["/srv/redis:/data"], {"update": {"max_unavailable": 0}}, 1),
        (["/srv/redis:/data"], {"volumes": ["/srv/b:/data"], "update": {"surge": "always"}}, 1),
        ([], {"volumes": ["/srv/redis:/data"]}, 2),
        ([], {"volumes": ["db:/data:1M"]}, 2),
    ],
)
def test_a_rollback_restores_whether_the_volumes_allow_a_surge(
    volumes: list[str], mistake: dict[str, Any], attempts_at_once: int
) -> None:
    cluster = deploy(volumes=volumes)
    cluster.deploy(image="web", command=None, count=1, cpus=20, **mistake)
    cluster.decide(FinishUpdate(WEB, 2, "it is bad"))
    cluster.settle(2 * HEALTHY_MS)
    cluster.order(WEB, JobAction.RESTART)
    cluster.settle(3_000)
    assert len(cluster.started) == 2
    assert len(cluster.all_running) == attempts_at_once
