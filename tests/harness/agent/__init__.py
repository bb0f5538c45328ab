"""An agent's core, runtime and routes, without a real master."""
