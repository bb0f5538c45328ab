"""The job scheduler. docs/explanations/scheduling.md explains its design."""
