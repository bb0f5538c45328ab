"""The unsent messages of an agent's link."""

import asyncio

from trimast.agent.server.master_link import OUTBOX_MESSAGES_MAX, _Outbox
from trimast.model.agent_link import LinkId, MessageFromExecutor
from trimast.model.ids import ExecutorId, FrameworkId


def test_a_flood_of_one_framework_leaves_room_for_another() -> None:
    outbox = _Outbox()
    for framework in ["noisy"] * OUTBOX_MESSAGES_MAX + ["quiet"]:
        outbox.put(MessageFromExecutor(LinkId(1), FrameworkId(framework), ExecutorId("e"), b""))

    async def take_message_after_the_flood() -> bytes:
        for _ in range(OUTBOX_MESSAGES_MAX // 2):
            await outbox.take()
        return (await outbox.take()).SerializeToString()

    assert b"quiet" in asyncio.run(take_message_after_the_flood())
