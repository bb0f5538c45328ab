"""`python -m tests.bench.simulated_launcher`: a launcher whose tasks exit at once.

It accepts one agent at the listening socket that it has as stdin.
"""

import socket

from trimast.agent.launcher import messages as msg
from trimast.agent.launcher.cgroups.interface import CGROUP_2
from trimast.agent.launcher.launch import Launch, report_of
from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.launcher.server import AgentConnection


def serve(listener: socket.socket) -> None:
    connection, _ = listener.accept()
    agent = AgentConnection(connection)
    connection.setblocking(True)
    boot, pid = boot_id(), 0
    while (orders := agent.receive()) is not None:
        for order in orders:
            match order:
                case msg.Hello():
                    agent.send(msg.Greeting(msg.VERSION, 1, (), isolation=CGROUP_2, shortages=()))
                case msg.StartTask():
                    pid += 1
                    launch = Launch(order.launch, msg.LaunchPhase.RUNNING, pid, pid, boot)
                    agent.send(report_of(launch))
                    launch.phase, launch.exit_code = msg.LaunchPhase.ENDED, 0
                    agent.send(report_of(launch))
                case msg.ListTasks():
                    agent.send(msg.TaskList((), ()))
                case _:
                    pass
        agent.flush()


if __name__ == "__main__":
    with socket.socket(fileno=0) as stdin:
        serve(stdin)  # The agent first checks the release of its launcher.
        serve(stdin)
