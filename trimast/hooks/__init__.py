"""The hooks for pools that ship with Trimast; see docs/reference/pools.md."""
