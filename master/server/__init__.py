"""The master process around its cores: leadership, the replicated log, and client streams."""
