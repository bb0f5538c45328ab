"""Mutation testing of the cores; see docs/decisions/0082-sampled-mutants.md."""
