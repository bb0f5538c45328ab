"""A small separate process that starts and reaps an agent's tasks, and outlives the agent.

It imports only the standard library, msgspec and a few small modules of Trimast. So it stays small,
and there is little that could make it fail.
"""
