"""The agent process around its core: the link to the leader, the journal and the HTTP server."""
