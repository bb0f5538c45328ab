"""gRPC channels and servers, the conversion of messages, and the search for the leader."""
