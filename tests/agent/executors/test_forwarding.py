"""Messages between frameworks and executors."""

from agent.events import ExecutorMessageReceived, ExecutorUnsubscribed, LinkClosed
from agent.executor_messages import FrameworkMessage
from tests.agent.executors.one_executor import EXECUTOR, agent_with_executor, told
from tests.agent.one_agent import LINK, of_type, said
from trimast.model.agent_link import ExecutorMessage, MessageFromExecutor


def test_messages_of_the_framework_reach_a_subscribed_executor() -> None:
    agent = agent_with_executor()
    assert told(said(agent, ExecutorMessage(*EXECUTOR, b"hi"))) == [FrameworkMessage(b"hi")]
    agent.handle(ExecutorUnsubscribed(EXECUTOR, 1), 0)
    assert said(agent, ExecutorMessage(*EXECUTOR, b"hi")) == []


def test_messages_of_the_executor_are_sent_over_the_link() -> None:
    agent = agent_with_executor()
    said_something = ExecutorMessageReceived(EXECUTOR, b"hi")
    assert agent.handle(said_something, 0) == [MessageFromExecutor(LINK, *EXECUTOR, b"hi")]
    agent.handle(LinkClosed(LINK, "cut"), 0)
    assert of_type(agent.handle(said_something, 0), MessageFromExecutor) == []
