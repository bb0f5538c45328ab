"""HTTP servers with their listeners, guards and limits."""
