"""Describes the Python environment of a job, so that agents can build it.

`sources` chooses the project and the requirements, `resolution` turns them into pins and wheels,
`archives` packs and caches those, and `attachment` uploads them. Engines enter through `workers`.
See docs/guides/environments.md.
"""
