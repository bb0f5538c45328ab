"""The file of a local cluster can be written and read."""

import dataclasses
import json
from pathlib import Path

import pytest

from trimast.local import cluster_file
from trimast.local.cluster_file import BadClusterFile, ClusterFile, load, plan_cluster, save
from trimast.local.processes import ProcessIdentity


def a_cluster(directory: Path) -> ClusterFile:
    cluster = plan_cluster(directory, range(1, 12), masters=3, agents=2, resources="cpus:1")
    [first, *_] = cluster.agents
    started = dataclasses.replace(first, process=ProcessIdentity(7, 8), agent_id="S1")
    return dataclasses.replace(cluster.replaced(started), allow_users=("bob", "carol"))


def test_a_cluster_file_is_read_as_it_was_written(tmp_path: Path) -> None:
    assert load(tmp_path) is None
    cluster = a_cluster(tmp_path)
    save(cluster)
    assert load(tmp_path) == cluster
    assert {path.name for path in tmp_path.iterdir()} == {"cluster.json", "targets.json"}


def test_the_same_port_on_another_loopback_address_is_another_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    save(a_cluster(tmp_path))
    monkeypatch.setattr(cluster_file, "own_local_directories", lambda: [tmp_path])
    assert cluster_file.is_local_cluster(["localhost:1"])
    assert not cluster_file.is_local_cluster(["127.0.1.1:1"])


def test_agents_have_different_ports_for_tasks(tmp_path: Path) -> None:
    cluster = a_cluster(tmp_path)
    assert [*map(cluster.task_ports, cluster.agents)] == ["31000-31499", "31500-31999"]


def test_the_file_for_prometheus_lists_all_processes(tmp_path: Path) -> None:
    save(a_cluster(tmp_path))
    targets = json.loads((tmp_path / "targets.json").read_text())
    assert [(each["labels"]["role"], len(each["targets"])) for each in targets] == [
        ("master", 3),
        ("agent", 2),
    ]


def test_the_json_output_lists_all_processes(tmp_path: Path) -> None:
    printed = a_cluster(tmp_path).to_json_output()
    assert printed["dir"] == str(tmp_path)
    assert printed["masters"][1] == {
        "id": "m2",
        "http": "127.0.0.1:4",
        "grpc": "127.0.0.1:5",
        "pid": None,
    }
    assert printed["agents"][0] == {"id": "S1", "http": "127.0.0.1:10", "pid": 7}


@pytest.mark.parametrize(
    "text", ["", "[]", "{}", '{"data_format": 2}', '{"data_format": 1, "name": "x"}']
)
def test_other_files_are_refused_by_name(tmp_path: Path, text: str) -> None:
    (tmp_path / "cluster.json").write_text(text, encoding="utf-8")
    with pytest.raises(BadClusterFile, match=r"cluster\.json"):
        load(tmp_path)


def test_a_file_with_an_unknown_field_is_refused(tmp_path: Path) -> None:
    save(a_cluster(tmp_path))
    document = json.loads((tmp_path / "cluster.json").read_text(encoding="utf-8"))
    document["masters"][0]["colour"] = "red"
    (tmp_path / "cluster.json").write_text(json.dumps(document), encoding="utf-8")
    with pytest.raises(BadClusterFile, match="colour"):
        load(tmp_path)
