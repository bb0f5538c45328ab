"""A small separate process that starts and reaps an agent's tasks, and outlives the agent.

It imports only the standard library, msgspec and a few small modules of Trimast. So it stays small,
and there is little that could make it fail.

Tasks are its children, so they outlive the agent too. It records a process, or its cgroup, before
the program starts, and the exit status before it reports it. A restarted agent asks it about every
task. If the launcher crashes, the next one finds the running tasks by pid, start time and boot id,
and the keeper has recorded the tasks that exited.
"""
