"""A replicated log: a quorum of processes agrees on one sequence of commands through Raft."""
