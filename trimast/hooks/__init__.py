"""The hooks for pools that ship with Trimast; see docs/pools-reference.md."""
