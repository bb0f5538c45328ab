"""Describes conda environments: an environment.yml, a pixi.lock, or an installed prefix.

See docs/decisions/0166-conda-environments.md.
"""
