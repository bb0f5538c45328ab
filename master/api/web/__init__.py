"""The event stream and the web UI of a master."""
