"""gRPC and HTTP servers and clients, and leader discovery."""
