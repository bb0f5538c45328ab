"""The allocator: offer accounting, the role tree, and the choice of who gets free resources."""
