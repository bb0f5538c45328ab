"""The agent's I/O layer: processes, files, HTTP, and the connection to the masters."""
