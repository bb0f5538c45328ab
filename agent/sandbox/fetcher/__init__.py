"""Fetches the URIs of tasks into their sandboxes. Neither tasks nor servers are trusted."""
