"""One replica: the engine that combines Raft, storage and transport, and its event loop driver."""
