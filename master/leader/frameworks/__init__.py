"""The leader's handling of frameworks: subscriptions, offers, launches and status updates.

A framework's task is launched in these steps:

1. `accept.py` handles `OffersAccepted`. `launch_proposals.py` validates the task, promises its
   resources in the ledger, and proposes `LaunchTask`.
2. Every master applies the committed command (`master/registry/frameworks/tasks.py`).
3. `launch.py` sends `RunTask` to the agent, which starts the task like that of a job.
4. `master/leader/agents/reports.py` commits each status update, and acknowledges it to the agent.
   From then on, the update survives the loss of the agent's machine.
5. `status_updates.py` resends the update until the framework acknowledges it. The commit of that
   acknowledgement deletes the update from the registry.
"""
