"""`trimast revoke --cancel` releases the reservations of a user, over the operator API."""

from tests.conformance.scenarios import OPERATOR, PROTOBUF, Served
from tests.conformance.strict_client import Client
from trimast.cli.mesos.reservations import release_reservations
from trimast.framework.operations import create_volume, reserve
from trimast.mesos.codecs.resources import resources_to_proto
from trimast.net.client.http_peer import HttpPeer
from trimast.protos.mesos.v1.master import master_pb2

_Call = master_pb2.Call


async def leave_reservations(client: Client, leader: str, principal: str) -> str:
    """Half a CPU, and a volume that is named like the client. Returns the id of the agent."""
    connection = await client.open(leader)

    async def ask(call: _Call) -> bytes:
        body = call.SerializeToString()
        response = await connection.ask(OPERATOR, body, Content_Type=PROTOBUF, Accept=PROTOBUF)
        assert response.status in {200, 202}, response
        return response.body

    agents = master_pb2.Response.FromString(await ask(_Call(type=_Call.GET_AGENTS))).get_agents
    agent_id = agents.agents[0].agent_info.id
    reserved = reserve("greedy", principal=principal, cpus=0.5, disk_mib=64).resources
    volume = create_volume("greedy", principal, "data", disk_mib=64, principal=principal).resources
    call = _Call(type=_Call.RESERVE_RESOURCES)
    call.reserve_resources.agent_id.CopyFrom(agent_id)
    call.reserve_resources.resources.extend(resources_to_proto(reserved))
    await ask(call)
    call = _Call(type=_Call.CREATE_VOLUMES)
    call.create_volumes.agent_id.CopyFrom(agent_id)
    call.create_volumes.volumes.extend(resources_to_proto(volume))
    await ask(call)
    return agent_id.value


def test_reservations_of_a_client_are_released_and_volumes_only_on_request(served: Served) -> None:
    async def story(client: Client) -> None:
        leader = HttpPeer(served.leader)
        agent_id = await leave_reservations(client, served.leader, "c2")
        await leave_reservations(client, served.leader, "c3")
        for user in ("c2", "c3"):
            [left] = await release_reservations(leader, user, destroys=False, timeout_s=5)
            volume = create_volume("greedy", user, "data", disk_mib=64, principal=user)
            assert (left.agent_id, left.resources) == (agent_id, volume.resources)
            assert await release_reservations(leader, user, destroys=True, timeout_s=5) == []

    served.run(story)
