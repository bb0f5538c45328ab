"""The master's I/O layer: leadership, the registry's log, peers, and the streams of clients."""
